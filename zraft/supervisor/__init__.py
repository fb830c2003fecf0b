"""The supervisor: the process that starts one process for each node of a host, and restarts it.

Code belongs here if it runs in that process, or talks to its control socket. `zraft.cluster.launch` starts it.

* `supervisor`: the event loop, and the order in which nodes stop.
* `process`: spawns a node, and reads its output.
* `node_state`: decides when a node is restarted, hung or failed.
* `gateways`: runs the gateways of ``--http``. `passed_config` gives them the supervisor's settings.
* `control`: the socket at which a command such as ``zraft cluster kill`` arrives. `commands` carries it out.
* `status`: which node leads, and whether the cluster is ready.
* `reload`: which edits of the configuration a restart can apply.
* `output`: prints the lines of the nodes, and reads their log files. `verdict_lines` prints changes of the health.
* `process_log`: the record of the starts and exits of processes.
* `finishing_job`: the wait for a job with a stop grace.
* `unlisted_members`: the note on members that are missing from the configuration file.

No process is left behind when a cluster ends:

- Each node gets the process id of the supervisor and ends with it. So SIGKILL of the supervisor also ends the nodes.
  Each guard exits when the pipe from its node closes.
- On Linux the supervisor is a child subreaper: it adopts what a dead node leaves behind, above all the guard. It exits
  only when the kernel reports that it has no children left.
- One function collects all children, and marks each one before any signal is sent. So a signal never reaches an
  unrelated process that got the same id.
"""
