"""Work that would block the actor, done in a thread or a forked child. File formats belong in `zraft.storage`.

`diskthread` makes writes durable. `snapshotchild` writes snapshots, `exportchild` backups, and `digestchild` makes
digests of the state, which `digestfile` keeps across a restart.
"""
