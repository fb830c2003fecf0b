"""How the snapshots of a `Replicated` class begin; `digest` tells them apart by this."""

UNCOMPARED = b"\xc1zraft"
"""MessagePack never uses its first byte."""
BY_VALUE = UNCOMPARED + b"\x93\x03"
"""Begins the snapshot of a class from feature level 7 on. It counts by its values, since sharing changes its bytes."""
