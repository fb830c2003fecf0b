#!/bin/sh
# Runs on a node when it starts, and whenever it stops leading. This example prints a line and exits.
#
# Put here what undoes leader.sh: stop the job, release the IP address, demote the database. The script must be safe to
# run twice, and on a node that never led. The next script of this node waits for it, at most ZRAFT_TIMEOUT_MS
# milliseconds.
#
#   $1 event   $2 role   $3 node   $4 term        (also in ZRAFT_EVENT, ZRAFT_ROLE, ZRAFT_NODE, ZRAFT_TERM)
#
# ZRAFT_LEADER is the current leader, and ZRAFT_LEADER_ENDPOINT its address. Both are empty while the leader is unknown.
set -eu

leader=${ZRAFT_LEADER:-nobody yet}
echo "follower: $ZRAFT_NODE follows in $ZRAFT_CLUSTER, term $ZRAFT_TERM (leader: $leader, reason $ZRAFT_REASON)"
