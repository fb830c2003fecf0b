# Configuration reference: every option with its default. No cluster reads this file, so copy what you need into yours.
#
# Precedence: command-line flag, environment variable, this file, default. Option `key` in section `section` has the
# variable ZRAFT_SECTION_KEY, for example ZRAFT_LOG_LEVEL or ZRAFT_ELECTION_TIMEOUT_LOWER_MS. An empty variable counts
# as not set; `null` removes a hook or an id. Some variables have aliases, which are listed after "Also:".
# zraft reports all mistakes at once, each with its line and key. Keywords may have any letter case, and numbers may
# stand in quotes.
#
# Paths and ipc:// sockets are relative to the directory of your file. In a variable or a flag they are relative to the
# current directory. If the path of a socket is longer than 100 bytes, or its file system cannot hold private sockets,
# zraft puts the socket into a private directory under /tmp instead.

cluster:
  # The name of the cluster, 1 to 64 of A-Z a-z 0-9 . _ -. Hooks get it as ZRAFT_CLUSTER.
  # Also: ZRAFT_APP_NAME.
  name: zraft
  # 16 hexadecimal digits in quotes, part of every message and file, so that clusters cannot mix. Null derives them
  # from the name: give each cluster its own name or id. If you change either one, existing data no longer belongs to
  # the cluster.
  id: null
  # Fault injection: whether `zraft cluster partition`, `isolate` and `heal` may cut links between nodes. `enabled` or
  # `disabled`. Null: enabled for nodes that `zraft cluster up` starts, disabled otherwise, since anyone who can reach
  # a node's client endpoint could partition it.
  faults: null

# The nodes, at least one. Use an odd number: four nodes tolerate one failure, as three do; five tolerate two.
#
# Each node has an `id` and three endpoints, tcp://HOST:PORT or ipc://PATH:
#   peer    for the other nodes
#   client  for client requests
#   events  for monitors
# HOST must be a name or an address that the others can reach, never * or 0.0.0.0. tcp needs a secret, also on
# loopback: see the section `security`.
# Choose ports below 32768. Linux takes the ports of outgoing connections from 32768 up, and could take a node's port
# while the node restarts.
#
# Optional keys of a node:
#   priority: N  0 to 100, default 1. Leadership moves to the node with the highest priority after
#                election.failback_after_ms. A node with priority 0 votes, but never runs the job.
#                ZRAFT_PRIORITY=N sets the priority of the one node that is started with it.
#   join: true   The node does not start a new cluster. Without data it waits until `zraft member add` adds it.
#                A node that is listed alone needs this after its first start, or it refuses to add members.
#   listen: "0.0.0.0"  Where the node itself listens, if HOST is no address of its host (NAT, a published port), or a
#                name that means a loopback address there. The ports are those above; "0.0.0.0:9000" means 9000 (peer),
#                9001 (client) and 9002 (events).
#   http: "http://HOST:PORT"  Where others reach the node's gateway: a page, an API and metrics (`zraft help gateway`).
#                `zraft cluster up` runs that gateway if HOST is on loopback; run any other yourself.
# `zraft cluster add` and `remove` change this list and set `join: true` for every node. From then on the cluster keeps
# its own list of members, and a node that lost its data must not start another cluster.
#
# Variable: ZRAFT_NODES, as YAML in one line. For containers, where the port inside differs from the one outside:
# ZRAFT_CONTAINER_PORT=P makes `zraft node run` listen on P (peer), P + 1 (client) and P + 2 (events) of all addresses.
nodes:
  - {id: n1, peer: "ipc://../.data/run/n1.peer", client: "ipc://../.data/run/n1.client", events: "ipc://../.data/run/n1.events"}
  - {id: n2, peer: "ipc://../.data/run/n2.peer", client: "ipc://../.data/run/n2.client", events: "ipc://../.data/run/n2.events"}
  - {id: n3, peer: "ipc://../.data/run/n3.peer", client: "ipc://../.data/run/n3.client", events: "ipc://../.data/run/n3.events"}
  - {id: n4, peer: "ipc://../.data/run/n4.peer", client: "ipc://../.data/run/n4.client", events: "ipc://../.data/run/n4.events"}
  - {id: n5, peer: "ipc://../.data/run/n5.peer", client: "ipc://../.data/run/n5.client", events: "ipc://../.data/run/n5.events"}

security:
  # The file with the secret that all nodes share: zraft secret create FILE. With it, every tcp endpoint is encrypted,
  # and only nodes and clients with a key are let in. See `zraft help security`.
  secret_file: null
  # Without a secret, a node does not start if `nodes` or supervisor.control has a tcp endpoint, or with discovery.dns.
  # true allows that: any process that reaches a port can then read and change all data, and have scripts run.
  # It has no effect beside secret_file, and clients do not need it.
  plain_text: false
  # Only in the file of a client, which zraft key create writes: its secret key.
  key: null
  # Only there too: the public keys of the cluster, with blanks between them.
  cluster_keys: null

discovery:
  # Instead of a list of nodes: a host name that has the addresses of all nodes. See `zraft help containers`.
  dns: null
  # How many nodes bootstrap a cluster together, 1 to 9. Voters are never removed automatically below this number.
  expect: 3
  # Each node listens on this port for peers, on the next one for clients, and on the one after for monitors.
  port: 7100
  # How long a member is gone before it is removed, if no newcomer replaces it. Until then it counts as a failed voter.
  remove_after_ms: 10000

membership:
  # When a new node gets a vote. It joins as a learner: it receives the log but does not vote.
  # `auto`: the leader promotes it once it has caught up. `manual`: it waits for `zraft member promote`.
  promote: auto
  # A file in which the node records the members of its cluster, so that commands find them while it is down. With it,
  # `nodes` lists only the node of this host, and `zraft cluster up` does not wait for the others. `zraft init` and
  # `zraft join` set it: see `zraft help hosts`.
  file: null

heartbeat:
  # Time between two heartbeats of the leader. 100 ms costs little and is ten times a slow round trip between nearby
  # data centres. On a slower network, use at least the round-trip time between the most distant nodes.
  # Also: ZRAFT_HEARTBEAT_REPEAT_MILLIS; ZRAFT_HEARTBEAT_TIMEOUT (in seconds).
  interval_ms: 100

election:
  # Shortest election timeout. A follower that hears nothing from a leader for its timeout starts an election. It picks
  # a new random timeout between this value and the next for each election, so two nodes rarely start one at the same
  # time (paper, section 5.2).
  # 5 to 10 heartbeats tolerate a few lost or late ones, and replace a failed leader in about a second. Keep this ratio
  # on a slower network: zraft warns below 5 heartbeats, and refuses 1 or less. On a busy host or a slow disk, raise
  # both timeouts rather than send heartbeats faster.
  # Also: ZRAFT_ELECTION_TIMEOUT_LOWER_MILLIS; ZRAFT_ELECTION_TIMEOUT (in seconds; sets the longest timeout to twice
  # that).
  timeout_lower_ms: 500
  # Longest election timeout. Use twice the shortest. If they are closer, more elections end in a split vote. If they
  # are further apart, it takes longer to replace a failed leader.
  # Also: ZRAFT_ELECTION_TIMEOUT_UPPER_MILLIS.
  timeout_upper_ms: 1000
  # How long a node of higher priority must have been fit and connected before it takes leadership back. auto is twice
  # timeout_upper_ms, and null means never. The time doubles, up to six times, whenever that node fails again within
  # ten minutes. A node that has lost the job by its own fault must first show that it has recovered.
  failback_after_ms: auto

# Your own state machines: the name that clients use and the class, as in {jobs: "jobs:Jobs"}. Each node imports the
# class when it starts. `zraft cluster up --machine jobs:Jobs` writes this for you: see `zraft help state-machines`.
# Use the same classes on every node. A node does not start if its data is of a state machine that it lacks.
# Variable: ZRAFT_MACHINES, as YAML in one line.
machines: {}

modules:
  # Directories with the modules of `machines`, as in [../app]; in the variable, with colons between them. A module that
  # is not there is looked for where Python looks (PYTHONPATH, installed packages), then beside this file, and
  # then in the current directory. Other files in these directories never replace a module that is installed.
  path: []

# The options in `limits` and `sessions` take effect through the log: every node must apply a command in the same way,
# also when it replays the log later. A new leader whose configuration differs writes its own limits into the log, and
# all nodes follow. To change a limit, change it on every node, then restart them one by one. Existing data stays.
limits:
  # Largest value, in bytes; at most 8 MiB. The default is 1.5 MiB, as in etcd: each value is sent to every node and
  # kept in its memory, and delays heartbeats while it is sent.
  value_bytes_max: 1572864
  # Longest key, in bytes.
  key_bytes_max: 4096
  # How much memory each node uses for the changes of the past, which `zraft kv watch` and `--revision` need. The oldest
  # changes are forgotten first.
  history_bytes_max: 67108864
  # The quota: how much keys, values, leases and the catalog may take. Beyond it, writes that grow the store are refused;
  # reads and deletes still work. A node needs several times as much memory: `zraft help limits` has the rule.
  store_bytes_max: 1073741824

# A leader writes these into the log when the next session starts or ends.
sessions:
  # A client session expires after this time without a command. The cluster then forgets which commands it has applied
  # for that client, so a retry could no longer be recognised. Ten minutes is longer than any retry takes.
  ttl_ms: 600000
  # Maximum number of sessions. A new one beyond that replaces the one idle for longest. Each session takes about 1 KiB
  # plus the replies to its last batch, on every node.
  count_max: 10000

comparison:
  # How often the nodes compare your own state machines, as `zraft verify` does. They also do so about 2 s after
  # a change of leader. Only those that have had commands or queries since their last comparison count. Each node
  # spends as much on it as on a snapshot of these. 0 turns both off. The value of the leader counts.
  every_ms: 600000

storage:
  # Directory for data. Each node uses a subdirectory with its own name. Default: data
  directory: ../.data
  # Size of a log file. zraft allocates it in advance, so that a write does not change the size of the file. With
  # 16 MiB, new files are rare and disk space is freed soon.
  segment_bytes: 16777216
  # A node takes a snapshot each time it has written this much log, and then deletes the log before its previous
  # snapshot. The value is raised in steps: to three times the size of a snapshot while that is within five times this
  # value, and always to the size itself. The nodes take turns, so they never pause together. A smaller value makes
  # nodes start faster and take less memory, but write more. Default: 16 MiB.
  snapshot_bytes: 16777216

# Hooks are programs that run when the role of a node changes. Each one is null (runs nothing), the path of an
# executable that only you can write to, or a map:
#
#   leader:
#     run: [../scripts/leader.sh, --fast]   # path and arguments; zraft adds its own arguments after them
#     mode: service                         # only for leader, see there
#     timeout_ms: 30000                     # timeout; see hooks.timeout_ms
#     on_failure: retry                     # for leader, follower and leader_changed, see there
#     on_success: restart                   # only for leader, see there
#     user: backup                          # run as this user, with its groups and HOME; needs root for another user
#     cwd: ../work                          # working directory; default: that of this file, or / if closed to `user`
#     env: {TARGET: "/srv/backup"}          # extra variables; names must not start with ZRAFT_
#     env_file: /etc/app.env                # up to 64 KiB more, as KEY=VALUE lines; env wins. Read at the node's start,
#                                           # and by zraft job restart
#     inherit_env: true                     # first the node's whole environment, without ZRAFT_*; default: false
#     sigterm: all                          # signal all its processes at once. The default, group, signals each after its
#                                           # parent's exit, and passes through shells; main: not through your own shells
#     stop_signal: QUIT                     # the signal that asks it to end; default: TERM
#
# In a variable, write the map as YAML in one line: ZRAFT_HOOKS_LEADER='{run: /srv/lead, mode: service}'.
# A path there replaces only `run`.
# `zraft hooks check` checks all hooks and shows how long a change of leader may take.
# `zraft job reload` applies an edit of this section to the running nodes of a host.
hooks:
  # The leader hook is the job, or starts it. It runs on the leader while that holds the script lease, the right to
  # run the job. Only one node holds the lease at a time, so the hook never starts while that of another node may
  # still run. Default: null
  # Also: ZRAFT_SCRIPT_LEADER_PATH.
  # mode, which says what the hook's exit means:
  #   any        (default) The hook exits by itself, or runs as long as the node leads.
  #   oneshot    It must exit within its timeout.
  #   service    It runs as long as the node leads; if it exits earlier, it has failed, and its other processes are
  #              ended. They go on in its place only if it exits with 0 within 5 s, or within the check's start period.
  # on_success, for a service:
  #   fail       (default) An exit with 0 is a failure like any other.
  #   restart    After a run of 1 s or more, start it again at once on the same node. Without a mode, this means service.
  # on_failure:
  #   step_down  (default) Another node becomes leader.
  #   retry      Run it again on this node, after a pause that doubles from 1 s to backoff_max_ms.
  #   ignore     Do nothing.
  # Exit code 75 always asks for another run. 126 and 127 always step down.
  leader: {run: ../scripts/leader.sh, inherit_env: true}
  # Runs when a node starts, after each run of the leader hook on that node, and on every node at `zraft job stop`.
  # It must exit with 0 once the service is down, also if that was not running.
  # on_failure:
  #   block      (default) No other node starts the job until the hook has succeeded, and a failover from a lost host
  #              waits for the hook's whole timeout. It is repeated after a pause that doubles from 0.25 s to 32 s, and
  #              at once when the check recovers. Meanwhile the node is unfit.
  #   retry      The hook is repeated, and the node is unfit, but the job moves anyway. For a hook that stops nothing.
  #   ignore     Do nothing.
  # Default: null
  # Also: ZRAFT_SCRIPT_FOLLOWER_PATH.
  follower: {run: ../scripts/follower.sh, inherit_env: true}
  # Runs when a node is stopped, instead of the follower hook; both run if the leader loses its quorum meanwhile. The
  # follower hook's on_failure says whether it blocks.
  stop: null
  # Runs when a node becomes a candidate; it may lose the election.
  candidate: null
  # Runs on every node when the leader changes. ZRAFT_LEADER is the new leader. on_failure: retry (default) or
  # ignore, as for follower.
  leader_changed: null
  # Turns off the host of the node ZRAFT_TARGET, and exits with 0 once that is off. A new leader runs it if the last one
  # is silent. It needs a follower hook: zraft help power-off
  power_off: null
  # While that hook fails. block: the job does not start. wait: it starts once the script lease has expired.
  on_power_off_failure: block
  # A service of systemd, docker or supervisord as the job, such as systemd:nginx.service. zraft then supplies `leader`
  # and `follower`. $ZRAFT_NODE in the name is replaced.
  managed: null
  # Health check: exit code 0 means that this node is fit to lead. A path, or a map:
  #   {run: [PATH, ARG], interval_ms: 2000, timeout_ms: 5000, rise: 2, fall: 3, required: false, start_period_ms: 0,
  #    only_one: false, only_leader: false, user: NAME, cwd: PATH, env: {}, env_file: PATH, inherit_env: false}
  # It runs at the node's start and then every `interval_ms`, but never twice at once. It fails after `timeout_ms`.
  # The node is unfit until the check has passed, and after `fall` failures in a row. After `rise` successes
  # in a row it is fit again. An unfit node runs the job only if no node is fit; with `required`, never.
  # For `start_period_ms` after the start of the job, failures do not count until a run has passed.
  # With 0, a job that was stopped before its check ever passed gets twice as long at its next try on that node.
  # `only_one`: the check passes on one host at a time, so a standby that fails it leaves the status OK.
  # `only_leader`: the check runs only beside the job, as with --leader-check. A standby passes it.
  # After each start of the job, it has extra runs until it passes. Their failures do not count.
  check: null
  # When a node loses leadership, its job gets SIGTERM, and SIGKILL after this time. If a whole host
  # fails, the next leader may have to wait this long before it starts the job. If only the node process fails,
  # the job gets at most 4000 ms.
  grace_ms: 5000
  # How long the job may take to exit at a planned stop, such as a restart, a drain or a shutdown. It does not delay
  # a failover, where grace_ms applies. At least grace_ms, and not for mode `oneshot`. Null: 30000, or 120000 with
  # `managed`, or grace_ms if that is longer.
  stop_grace_ms: null
  # The longest pause before a node runs its failed job again. Null: 10000 for a service, else 300000.
  backoff_max_ms: null
  # Timeout of each hook without its own `timeout_ms`. The leader hook has none, except in mode `oneshot`,
  # where it gets at least the check's `start_period_ms`. If it exits with 0, the processes that it leaves have no timeout.
  timeout_ms: 60000
  # zraft stops the job if the node has had no quorum for this long. Null: election.timeout_upper_ms.
  # It must be longer than two heartbeats, or one late heartbeat stops the job. It should be at least
  # election.timeout_lower_ms, or the job stops before another node can start an election.
  # After it has won, the next leader waits for this time plus grace_ms and kill_margin_ms, unless it gets proof earlier
  # that the job has stopped. A follower or stop hook that blocks adds its timeout: zraft help failover
  yield_after_ms: null
  # Allowed delay of the process that stops the job and the hooks, on a very busy host.
  kill_margin_ms: 500
  # Allowed error of a host's clock rate, 0 to 0.5; 0.1 is ten percent. The error of a quartz clock is far smaller, but
  # a time service that corrects a clock may slow it down or speed it up by 8.3 % meanwhile (chrony's default). A higher
  # value costs time only where a whole host is gone: the next leader then waits longer.
  clock_drift_max: 0.1
  # Refuse a hook that other users could replace, since they could then run anything as you. Set it to false on a file
  # system without owners and modes, such as a Windows drive in WSL. The sample hooks of zraft always pass.
  check_permissions: true

log:
  # Directory for log files. Each node writes NODE.log there. Default: log
  directory: ../.data/log
  # TRACE, DEBUG, INFO, SUCCESS, WARNING, ERROR or CRITICAL. With ERROR, a healthy node logs nothing.
  # Also: ZRAFT_LOGGING.
  level: INFO
  # Write one JSON object per line instead of text.
  json: false

events:
  # Record every heartbeat sent and received, in separate files of up to 16 MiB per node. An idle cluster of five nodes
  # has about 80 per second. Under load there are more, since each round of reads is a heartbeat too.
  # Each node always records roles, votes, elections, hooks, starts and stops: the newest 16 MiB, in the directory
  # `events` beside its log. See `zraft events`.
  heartbeats: false

gateway:
  # The accounts that a gateway without users trusts, besides its own and root: names, uids, or `any` for all accounts of
  # its host. `zraft cluster up --http-account NAME` saves this. In the variable, put commas between the names.
  accounts: []

monitor:
  # Time between two updates of the table in `zraft monitor`. The lines of --plain and --json appear at once.
  # Also: ZRAFT_REFRESH_RATE_MILLIS.
  refresh_ms: 500

supervisor:
  # Endpoint on which `zraft cluster` commands reach the supervisor, the process that started the nodes.
  # A tcp endpoint needs a secret, like those of the nodes.
  # Default: ipc://supervisor.sock
  control: ipc://../.data/run/supervisor.sock
  # The supervisor restarts a node that is unhealthy for this long. This is far above the election timeout, so another
  # node leads by then. It waits for a node that is in a command of your own state machine. A query of such a class
  # is interrupted after this time, or after 10 s if that is more. A slow disk is healthy while its syncs complete:
  # only a single sync that takes longer than this counts as hung.
  hung_after_ms: 10000
  # Pause before a failed node is restarted. It doubles with each failure.
  backoff_lower_ms: 200
  # Longest pause before a restart, so that a node that always fails does not keep the host busy. After ten healthy
  # seconds the pause is back to the shortest.
  backoff_upper_ms: 30000
