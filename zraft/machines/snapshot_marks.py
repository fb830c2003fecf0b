"""The prefixes of the snapshots of a `Replicated` class, by which `digest` recognises them."""

UNCOMPARED = b"\xc1zraft"
"""Begins a header that the digest skips. No other snapshot in MessagePack begins so, since 0xC1 is unused there."""
BY_VALUE = UNCOMPARED + b"\x93\x03"
"""Begins the snapshot of a class from feature level 7 on.

Its digest is computed from the values in it, since its bytes also depend on which objects are shared.
"""
