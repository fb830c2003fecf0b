# Five nodes on this host. `honcho start` and `zraft cluster up --config config/cluster.yaml` read this file.
# `zraft cluster up --nodes 5` does not: it creates and reads .zraft/cluster.yaml.
# Paths are relative to this file. For every option and its default, run: zraft help configuration

cluster:
  name: zraft  # The data belongs to this name. After a rename, delete storage.directory to start empty.

# Only your account and root can reach these sockets. tcp://HOST:PORT needs a secret: zraft help security
# Once the cluster has run, do not edit this list by hand. Use `zraft cluster add` and `zraft cluster remove`.
nodes:
  - {id: n1, peer: "ipc://../.data/run/n1.peer", client: "ipc://../.data/run/n1.client", events: "ipc://../.data/run/n1.events"}
  - {id: n2, peer: "ipc://../.data/run/n2.peer", client: "ipc://../.data/run/n2.client", events: "ipc://../.data/run/n2.events"}
  - {id: n3, peer: "ipc://../.data/run/n3.peer", client: "ipc://../.data/run/n3.client", events: "ipc://../.data/run/n3.events"}
  - {id: n4, peer: "ipc://../.data/run/n4.peer", client: "ipc://../.data/run/n4.client", events: "ipc://../.data/run/n4.events"}
  - {id: n5, peer: "ipc://../.data/run/n5.peer", client: "ipc://../.data/run/n5.client", events: "ipc://../.data/run/n5.events"}

# These samples only print the node's role. To move a service of your own, put two executable scripts next to the
# Procfile (chmod 755), and replace `leader` and `follower` below with:
#   leader: {run: ../start.sh, cwd: .., inherit_env: true}   # Starts the service on the new leader, then exits.
#   follower: {run: ../stop.sh, cwd: .., inherit_env: true}  # Stops it. Must also succeed if the service is not running.
# Each node runs stop.sh when it starts, so stop only that node's copy: put $ZRAFT_NODE in the name of the pid file.
# With inherit_env, a hook gets the variables of your shell, and under honcho those of .env.
# To apply an edit of this section to running nodes: zraft job reload
hooks:
  leader: {run: ../scripts/leader.sh, inherit_env: true}
  follower: {run: ../scripts/follower.sh, inherit_env: true}

heartbeat:
  interval_ms: 100

# A follower that gets no heartbeat for a random time in this range starts an election.
election:
  timeout_lower_ms: 500
  timeout_upper_ms: 1000

log:
  level: INFO  # DEBUG writes more to the log files, WARNING less.
  directory: ../.data/log

storage:
  directory: ../.data

supervisor:
  control: ipc://../.data/run/supervisor.sock  # The socket that `zraft cluster` commands use.
