"""Writes values, reads them back, and compares."""

from collections.abc import Container, Sequence

from zraft.machines.replicated.codec.compare import Comparer
from zraft.machines.replicated.codec.reader import read
from zraft.machines.replicated.codec.records import Attribute
from zraft.machines.replicated.codec.table import Refused, Table, Unreadable
from zraft.machines.replicated.codec.writer import Root, Writer


def write(
    roots: Sequence[Root],
    *,
    is_strict: bool = True,
    takes_sets: bool = False,
    left_out: Container[Attribute] = (),
    has_links: bool = True,
    always_compares: bool = False,
) -> tuple[Table, Writer]:
    """Return the table of some values, and the writer with its notes; raises `Refused`.

    A record with attributes beside its fields is always read back, to find those that ``__post_init__`` does not derive as they
    were. The table is then written again, with these.
    """
    stored: set[Attribute] = set()
    while True:
        writer = Writer(is_strict=is_strict, takes_sets=takes_sets, left_out=left_out, stored=stored)
        written = writer.write(roots, has_links=has_links)
        if not always_compares and not any(each.layout.attributes_in(values) for each, values, _ in writer.records):
            return written, writer
        try:
            copies = read(written, [(name, shape) for name, _, shape in roots], takes_sets=takes_sets)
        except Unreadable as error:
            path, _, why = str(error).partition(": ")
            raise Refused(path, f"holds a value that cannot be read back: {why}") from error
        is_flat = bool(writer.flattened)
        comparer = Comparer(left_out, takes_flattened=is_flat, checks_sharing=bool(written.links) and not is_flat)
        differing = comparer.compare((name, value, copy) for (name, value, _), copy in zip(roots, copies, strict=True))
        if not differing:
            return written, writer
        if differing.keys() <= stored:
            raise next(iter(differing.values()))
        stored = stored | differing.keys()
