#!/bin/sh
# Runs on the node that has become leader, once per term. This example prints a line and exits.
#
# Put here what exactly one machine should do: start a job, take over an IP address, promote a database. The hook may
# also keep running, as a service. When this node stops leading, it gets SIGTERM, and SIGKILL after ZRAFT_GRACE_MS
# milliseconds.
#
# If it starts a service and exits, stop that service in follower.sh. The next leader waits until that has succeeded.
#
#   $1 event   $2 role   $3 node   $4 term        (also in ZRAFT_EVENT, ZRAFT_ROLE, ZRAFT_NODE, ZRAFT_TERM)
#
# ZRAFT_FENCING_TOKEN is a number that rises with each leader. Pass it to every system that you write to. If these
# systems reject tokens lower than the highest one seen, a machine that was suspended for an hour does no harm when it
# continues.
set -eu

echo "leader: $ZRAFT_NODE leads $ZRAFT_CLUSTER in term $ZRAFT_TERM (token $ZRAFT_FENCING_TOKEN, reason $ZRAFT_REASON)"
