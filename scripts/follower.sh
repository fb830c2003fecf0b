#!/bin/sh
# Runs on a node when it starts, and whenever it stops leading. This example prints a line and exits.
#
# Put here what undoes leader.sh: stop the job, release the IP address, demote the database. No other node starts the job
# until this hook has exited with 0, which it must do within ZRAFT_TIMEOUT_MS milliseconds. So wait until the service is
# down, and also exit with 0 if it was not running. After a crash, its pid file may be stale: the process is gone, or
# another program has its number. These lines stop a daemon called myapp, and allow for both:
#
#   pid=$(cat "$ZRAFT_NODE.pid" 2>/dev/null) || exit 0
#   is_running() { [ "$(cat "/proc/$pid/comm" 2>/dev/null)" = myapp ]; }
#   if is_running; then kill "$pid"; fi
#   while is_running; do sleep 0.1; done
#   rm -f "$ZRAFT_NODE.pid"
#
# If your hook stops nothing, as when it only announces the role, give --on-follower-failure ignore.
#
# Each node runs this hook when it starts. So if several nodes run on one machine, each needs its own service, for
# example named after $ZRAFT_NODE. Otherwise the start of a standby stops the leader's service.
#
#   $1 event   $2 role   $3 node   $4 term        (also in ZRAFT_EVENT, ZRAFT_ROLE, ZRAFT_NODE, ZRAFT_TERM)
#
# ZRAFT_LEADER is the current leader, and ZRAFT_LEADER_ENDPOINT its address. Both are empty while the leader is unknown.
set -eu

leader=${ZRAFT_LEADER:-nobody yet}
echo "follower: $ZRAFT_NODE follows in $ZRAFT_CLUSTER, term $ZRAFT_TERM (leader: $leader, reason $ZRAFT_REASON)"
