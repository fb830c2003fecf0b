"""Work that would block the actor, done in a thread or a forked child. File formats belong in `zraft.storage`.

* `disk_thread`: makes writes durable.
* `snapshot_child`: forks the process that writes a snapshot.
* `export_child`: streams the state for a backup.
* `digest_child`: computes the digests by which nodes compare their states. `digest_file` keeps them across a restart.
"""
