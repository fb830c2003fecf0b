# The state of this host's Redis, for the three scripts. See: zraft help redis
set -eu

setting() { awk -v name="$1" -v word="$2" '$1 == name { print $word }' "$here/redis.conf"; }
address=$(setting replicaof 2)
port=$(setting replicaof 3)
REDISCLI_AUTH=$(setting masterauth 2)
export REDISCLI_AUTH

fail() { echo "$*" >&2; exit 1; }
redis() { redis-cli -e -p "$port" "$@"; }
kv() { zraft kv "$@" --config cluster.yaml; }
read_info() { info=$(redis info server replication persistence); }
field() { echo "$info" | sed -n "s/^$1:\(.*\)\r/\1/p"; }
can_save() { [ "$(field aof_enabled) $(field aof_last_write_status) $(field rdb_last_bgsave_status)" = "1 ok ok" ]; }
json_number() { echo "$1" | sed -n "s/.*\"$2\": \([0-9][0-9]*\).*/\1/p"; }

# A file among the data of a former primary. It is missing if that data was deleted.
marker() { echo "$(redis config get dir | tail -n 1)/appendonlydir/was-primary"; }

# Sets $record, which is one of:
#   NODE            an operator has chosen that node's data
#   NODE TERM       the last primary, which had no replica
#   NODE TERM ID    the same with a replica, which has that replication ID until it restarts
read_record() {
  entry=$(kv get redis/current --json)
  record=$(echo "$entry" | sed -n 's/.*"value": "\([^"]*\)".*/\1/p')
}

# Fails unless the record says that this Redis has the current data.
require_current() {
  [ -z "${ZRAFT_TERM-}" ] || refuse_restored_record "$ZRAFT_TERM" # Only the leader hook is told the term.
  case $record in
    "$ZRAFT_NODE") ;;
    "$ZRAFT_NODE "*) [ -e "$(marker)" ] || fail "this Redis has lost its data" ;;
    *" $(field master_replid)") ;;
    *)
      leader=$(zraft leader --json --config cluster.yaml)
      refuse_restored_record "$(json_number "$leader" term)" # Such a record may name the older Redis.
      fail "this Redis is stale; ${record%% *} has the current data"
      ;;
  esac
}

# Fails if the record was written before a restore or recovery of zraft, since it may have missed a failover.
# Both make the term and new revisions leap by at least 1,000,000, while existing keys keep their revisions.
refuse_restored_record() {
  revision=$(json_number "$entry" mod_revision)
  [ $(($1 - revision)) -lt 1000000 ] ||
    fail "zraft was restored or recovered, so it cannot tell which Redis is newer; choose one with: zraft kv put redis/current NODE"
}
