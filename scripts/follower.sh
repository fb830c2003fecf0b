#!/bin/sh
# Runs on a node when it starts, and whenever it stops leading. This example prints a line and exits.
#
# Put here what undoes leader.sh: stop the job, release the IP address, demote the database. The hook must be safe to
# run twice, and on a node that never led. The next hook of this node waits for it, at most ZRAFT_TIMEOUT_MS
# milliseconds.
#
# Once you fill in both hooks, set a mode for leader.sh: oneshot if it exits after starting the service, or service if it
# keeps running. Without a mode, a slow stop can overlap with the next leader's start.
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
