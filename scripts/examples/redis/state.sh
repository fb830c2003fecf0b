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
read_info() { info=$(redis info replication persistence); }
field() { echo "$info" | sed -n "s/^$1:\(.*\)\r/\1/p"; }

# A file among the data of a former primary. It is missing if that data was deleted.
marker() { echo "$(redis config get dir | tail -n 1)/appendonlydir/was-primary"; }

# Sets $record, and fails unless it says that this Redis has the current data. The record is one of:
#   NODE            an operator has chosen that node's data
#   NODE TERM       the last primary, which had no replica
#   NODE TERM ID    the same with a replica, which has that replication ID until it restarts
require_current() {
  record=$(kv get redis/current)
  case $record in
    "$ZRAFT_NODE") ;;
    "$ZRAFT_NODE "*) [ -e "$(marker)" ] || fail "this Redis has lost its data" ;;
    *" $(field master_replid)") ;;
    *) fail "this Redis is stale; ${record%% *} has the current data" ;;
  esac
}
