"""What commands do to the cluster of one host: create it, start its `zraft.supervisor`, change it and recover it.

* `launch`, `run_directory`: from the options of ``zraft cluster up`` to a configuration, a lock and a supervisor.
  `existing_data` refuses the data of another cluster, and `lost_majority` too little data for a quorum. `fresh_losses`
  lists the settings that ``--fresh`` drops.
* `floating_ip`, `own_machines`: the user's addresses and classes at a start. `file_flags` saves them in the
  configuration.
* `job`, a package: the steps of ``zraft job set``, and the notes on the user's hooks.
* `resize`: ``zraft cluster add`` and ``remove``. `faults`: ``zraft cluster partition``, ``isolate`` and ``heal``.
* `restart`, `rolling`: ``zraft cluster restart``, of one node or of all. `note` is a remark among its lines.
* `stop_order`, `stop_request`: which node ``zraft cluster stop`` stops first, and the wait for a stop grace.
* `pending_cleanups`: the services that a stop, a restart or a removal of nodes may leave up.
* `host`: the run directory of one node of a cluster on several hosts. `first_node` is ``zraft init``, `joining` is
  ``zraft join``, and `moving` is ``zraft member move``.
* `backup`: writes a backup. `recovery` makes a new cluster from one, or from a surviving data directory, after
  `other_sides` has checked that the old cluster is gone.
* `embedded`: `zraft.run_node`, one node as the child of any program.
* `local_records`: reads the events of stopped nodes.
"""
