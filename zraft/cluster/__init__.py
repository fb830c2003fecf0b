"""What commands do to the cluster of one host: create it, start its `zraft.supervisor`, change it and recover it.

* `launch`, `run_directory`: from the options of ``zraft cluster up`` to a configuration, a lock and a supervisor.
  `existing_data` refuses the data of another cluster.
* `floating_ip`, `own_machines`: the user's addresses and classes at a start. `file_flags` saves them in the
  configuration.
* `job`, a package: the steps of ``zraft job set``, and the notes on the user's hooks.
* `resize`, `restart`, `rolling`, `faults`: ``zraft cluster add``, ``remove``, ``restart`` and ``partition``.
  `note` is a remark among the lines of a restart.
* `stop_order`, `stop_request`: which node ``zraft cluster stop`` stops first, and the wait for a stop grace.
* `pending_cleanups`: the services that a stop, a restart or a removal of nodes may leave up.
* `host`, `first_node`, `joining`, `moving`: a run directory with one node of a cluster on several hosts.
* `backup`, `recovery`, `other_sides`: a new cluster from a backup, or from one surviving data directory.
* `embedded`: `zraft.run_node`, one node as the child of any program. `local_records`: the events of stopped nodes.
"""
