"""Work that would block the actor, done in a thread or a forked child. File formats belong in `zraft.storage`.

`disk_thread` makes writes durable. `snapshot_child` writes snapshots, `export_child` backups, and `digest_child` makes
digests of the state, which `digest_file` keeps across a restart.
"""
