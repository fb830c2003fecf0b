"""What a full archive holds. Every release can run this program, and writes the kinds of data that it has.

    python -m tests.compatibility.contents write PART     writes one of `PARTS` to the cluster in ./.zraft
    python -m tests.compatibility.contents read           prints what `read` returns, as JSON

When a release stores something new, write and read it here, under the condition of its version.
"""

import base64
import json
import os
import subprocess
import sys
from pathlib import Path

import msgspec

import zraft

Version = tuple[int, ...]
PARTS = ("snapshot", "log")
"""The same kinds of data are written twice: before the nodes' last snapshot, and after it."""
CENTURY_S = 100 * 365 * 24 * 3600
"""The TTL of leases and keys, which must outlast the archive."""
MEETINGS = 6
"""How many each part books. Those of the second part change records that the first part has stored in two places."""

# The first release with each kind of data.
TRANSACTIONS = LEASES = (0, 2)
CLIENT_KEYS = (0, 8)
CLASSES = (0, 9)
TTLS = EXACT_CLASSES = (0, 11)
DRAINS = (0, 13)
STOPS = (0, 17)


def write(client: zraft.Client, version: Version, part: str) -> None:
    """Write each kind of data that `version` has, under names that begin with `part`."""
    number = PARTS.index(part)
    _write_keys(client, part)
    _write_catalog(part, number)
    client.escort.move(3, -1 - number)
    _write_tally(client, part)
    if version >= TRANSACTIONS:
        _write_transactions(client, part)
    if version >= LEASES:
        _write_leases(part)
    if version >= CLIENT_KEYS:
        _write_client_keys(client, part)
    if version >= CLASSES:
        _write_agenda(client, version, number)
    if version >= TTLS:
        client.kv.put(f"{part}/expiring", b"in a century", ttl_s=CENTURY_S)
        client.kv.increment("counter", 21)
    if version >= DRAINS:
        _run("member", "drain", f"n{3 - number}")
    if version >= STOPS and part == "log":
        _run("job", "stop", "--reason", "for the archive")


def read(client: zraft.Client, version: Version) -> dict:
    """Return the values that `version` has written, in the types of JSON."""
    found = {
        "keys": {
            entry.key.decode(): [entry.value.hex(), entry.create_revision, entry.mod_revision, entry.version]
            for entry in client.kv.list("")
        },
        "catalog": json.loads(msgspec.json.encode(client.catalog.fetch())),
        "moves": [str(each.move) for each in client.escort.history()],
        "tally": json.loads(client.query("tally", b"")),
    }
    if version >= LEASES:
        found["leases"] = {entry.key.decode(): entry.lease for entry in client.kv.list("leased/")}
    if version >= CLIENT_KEYS:
        found["client keys"] = [[key.name, key.public, key.role, key.prefix.decode()] for key in client.keys.list()]
    if version >= CLASSES:
        from tests.compatibility.agenda import Agenda  # noqa: PLC0415 - older releases cannot import it

        meetings, local = client.machine(Agenda).every()
        found["meetings"] = [[each.number, each.when.isoformat(), str(each.price), each.guests] for each in meetings]
        found["local time"] = [local.timestamp(), str(local.tzinfo) if version >= EXACT_CLASSES else None]
    return found


def _write_keys(client: zraft.Client, part: str) -> None:
    client.kv.put(f"{part}/bytes", bytes(range(256)))
    client.kv.put(f"{part}/empty", b"")
    client.kv.put(f"{part}/changed", b"first")
    client.kv.compare_and_set(f"{part}/changed", b"first", b"second")
    client.kv.put(f"{part}/deleted", b"gone")
    client.kv.delete(f"{part}/deleted")


def _write_catalog(part: str, number: int) -> None:
    _run("catalog", "broker", "register", "--broker-id", str(number), "--host", part, "--port", "9092")
    _run("catalog", "topic", "register", "--name", part)
    _run("catalog", "partition", "register", "--topic", part, "--partition-id", "0", "--replicas", str(number))
    _run("catalog", "producer", "register", "--broker", str(number), "--producer-id", "7")


def _write_tally(client: zraft.Client, part: str) -> None:
    """Write to the user's machine, also a command that changes it and then raises."""
    client.command("tally", part.encode())
    client.command("tally", b"both")
    assert client.submit_command("tally", b"raise").exception() is not None


def _write_transactions(client: zraft.Client, part: str) -> None:
    """Run one transaction twice, so that each of its branches is taken."""
    from zraft.client.transactions import Compare, Delete, Put  # noqa: PLC0415 - 0.1 has none

    for _ in range(2):
        client.kv.transaction(
            when=[Compare(f"{part}/then", "version", "=", 0)],
            then=[Put(f"{part}/then", b"taken"), Put(f"{part}/between", b"")],
            otherwise=[Put(f"{part}/otherwise", b"taken"), Delete(f"{part}/between")],
        )


def _write_leases(part: str) -> None:
    kept, revoked = (_run("lease", "grant", str(CENTURY_S)) for _ in range(2))
    _run("kv", "put", f"leased/{part}", "kept", "--lease", kept)
    _run("kv", "put", f"leased/{part}-revoked", "gone", "--lease", revoked)
    _run("lease", "revoke", revoked)


def _write_client_keys(client: zraft.Client, part: str) -> None:
    """Register public keys. ``zraft key create`` would need tcp, and so ports that are free wherever the archive opens."""
    kept, revoked = (base64.b64encode(os.urandom(32)).decode() for _ in range(2))
    client.keys.add(part, kept, "read", prefix=f"{part}/")
    client.keys.add(f"{part}-revoked", revoked, "admin")
    client.keys.revoke(f"{part}-revoked")


def _write_agenda(client: zraft.Client, version: Version, number: int) -> None:
    """Book meetings, one of them twice. The zone goes into the snapshot only if the release keeps it there."""
    from tests.compatibility.agenda import Agenda, Taken, meeting  # noqa: PLC0415 - older releases cannot import it

    agenda = client.machine(Agenda)
    for each in range(number * MEETINGS, (number + 1) * MEETINGS):
        agenda.book(meeting(each, 0))
    assert isinstance(agenda.book.submit(meeting(0, 0)).exception(), Taken)
    if PARTS[number] == ("snapshot" if version >= EXACT_CLASSES else "log"):
        agenda.localize()


def _run(*words: str) -> str:
    """Run a command, where those have changed less between releases than the library has."""
    return subprocess.check_output([sys.executable, "-m", "zraft", *words], text=True).strip()


def main() -> None:
    version = tuple(int(number) for number in zraft.__version__.split("."))
    with zraft.Client(Path(".zraft/cluster.yaml"), timeout_s=30) as client:
        if sys.argv[1] == "write":
            write(client, version, sys.argv[2])
        else:
            print(json.dumps(read(client, version), indent=1))


if __name__ == "__main__":
    main()
