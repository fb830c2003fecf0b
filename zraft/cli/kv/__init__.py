"""``zraft kv``: the key-value store from the command line.

The commands are declared here. `follow` carries out ``watch``, and `transfer` carries out ``export`` and ``import``.
`formats` has the JSON forms of entries, and `txn_text` parses the input of ``txn``.
"""

import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated, Any

import typer

from zraft.admin.observe.roles import resolve_role
from zraft.cli.common import durations
from zraft.cli.common.command_words import WrapperCommand
from zraft.cli.common.nearby import note_which
from zraft.cli.common.options import NUMBER_MAX, AsJson, ConfigFile, Timeout, lease_number
from zraft.cli.common.target import client_config, suggesting_stale
from zraft.cli.kv import txn_text
from zraft.cli.kv.formats import Format, TtlKeys, field, shown
from zraft.client.client import Client
from zraft.client.transactions import Delete, end_of_prefix, milliseconds
from zraft.errors import Compacted, ConfigError, InvalidRequest, NotFound, TooLarge
from zraft.machines.kv.commands import (
    VALUE_BYTES_HIGHEST,
    Change,
    KeyValue,
    Range,
    Read,
    Removed,
    TransactionResult,
    Written,
    printable,
)
from zraft.named_files import make_private, standard_input
lazy from zraft.cli.kv import follow, transfer

app = typer.Typer(help="Read and write the key-value store.", add_completion=False, no_args_is_help=True)

Key = Annotated[str, typer.Argument(metavar="KEY")]
Prefix = Annotated[str, typer.Argument(metavar="[PREFIX]")]
Revision = Annotated[
    int | None, typer.Option("--revision", min=1, max=NUMBER_MAX, metavar="N", help="As they were at revision N.")
]
IfValue = Annotated[str | None, typer.Option("--if-value", metavar="OLD", help="Only if OLD is its value.")]
FromFollower = Annotated[bool, typer.Option("--from-follower", help="Let any node answer; linearizable too.")]
Stale = Annotated[bool, typer.Option("--stale", help="Let any node answer from its own state, however old.")]
Node = Annotated[str | None, typer.Option("--node", metavar="NODE", help="Ask only this node.")]
IfRevision = Annotated[
    int | None,
    typer.Option("--if-revision", min=1, max=NUMBER_MAX, metavar="N", help="Only if the revision of the key is N."),
]


@app.command()
def put(
    key: Key,
    value: Annotated[str, typer.Argument(metavar="VALUE", help="- reads the bytes of standard input.")],
    *,
    if_absent: Annotated[bool, typer.Option("--if-absent", help="Only if there is no such key.")] = False,
    if_value: IfValue = None,
    if_revision: IfRevision = None,
    lease: Annotated[str | None, typer.Option("--lease", metavar="ID", help="Delete it with this lease.")] = None,
    ttl: Annotated[
        float | None,
        typer.Option("--ttl", metavar="SECONDS", parser=durations.seconds(), help="Delete it after this time."),
    ] = None,
    node: Node = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Set KEY to VALUE and print the new revision.

    Write -- before a VALUE that begins with a dash.

    Exit code 1: the condition is false, and nothing was changed.
    """
    raw_value = _value_from_input() if value == "-" else _raw(value)
    expected = _expected(if_value, if_revision, if_absent)
    if lease is not None and (if_absent or expected is not None):
        raise ConfigError("--lease has no conditions; use zraft kv txn")
    if lease is not None and ttl is not None:
        raise ConfigError("--lease and --ttl each say when the key goes; give one of them")
    milliseconds(ttl, "--ttl")  # Only to refuse an invalid time under the option's name.
    lease_id = None if lease is None else lease_number(lease)
    with _client(config_file, timeout, node) as client:
        if if_absent or expected is not None:
            revision = _compare_and_set(client, key, expected, raw_value, ttl)
        else:
            revision = client.kv.put(_raw(key), raw_value, lease=lease_id, ttl_s=ttl)
    print(json.dumps({**field("key", _raw(key)), "revision": revision}) if as_json else revision)


def _value_from_input() -> bytes:
    """Return standard input; stop reading once it is longer than any cluster allows."""
    value = standard_input().buffer.read(VALUE_BYTES_HIGHEST + 1)
    if len(value) > VALUE_BYTES_HIGHEST:
        raise TooLarge(
            f"the value has more than {VALUE_BYTES_HIGHEST:,} bytes, the highest limit (limits.value_bytes_max)"
        )
    return value


@app.command()
def increment(
    key: Key,
    amount: Annotated[int | None, typer.Argument(metavar="[N]", help="The same as --by.")] = None,
    *,
    by: Annotated[int | None, typer.Option("--by", metavar="N", help="What to add; default: 1.")] = None,
    ttl: Annotated[
        float | None,
        typer.Option(
            "--ttl", metavar="SECONDS", parser=durations.seconds(), help="Delete it this long after its creation."
        ),
    ] = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Add to the number in KEY and print the sum.

    The value is decimal text, and a missing key counts as 0. It is atomic, and happens exactly once.
    """
    given = [each for each in (amount, by) if each is not None]
    if len(given) > 1:
        raise ConfigError("N and --by: give one of them")
    milliseconds(ttl, "--ttl")  # Only to refuse an invalid time under the option's name.
    with _client(config_file, timeout, None) as client:
        total = client.kv.increment(_raw(key), next(iter(given), 1), ttl)  # By the given number, or else by 1.
    print(json.dumps({**field("key", _raw(key)), "value": total}) if as_json else total)


@app.command()
def get(
    key: Key,
    *,
    from_follower: FromFollower = False,
    stale: Stale = False,
    node: Node = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Print the value of KEY.

    The bytes are printed as they are; on a terminal, a newline follows them. Exit code 1: there is no such key.
    """
    with _client(config_file, timeout, node) as client, suggesting_stale("reads", is_stale=stale):
        entry = client.kv.entry(_raw(key), from_follower=from_follower, stale=stale)
    if entry is None:
        raise _missing(key)
    if as_json:
        print(json.dumps(shown(entry)))
        return
    sys.stdout.buffer.write(entry.value + (b"\n" if sys.stdout.isatty() else b""))
    sys.stdout.buffer.flush()


@app.command()
def delete(
    key: Key,
    *,
    prefix: Annotated[bool, typer.Option("--prefix", help="All keys that begin with KEY, in one revision.")] = False,
    if_value: IfValue = None,
    if_revision: IfRevision = None,
    node: Node = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Delete KEY.

    Exit code 1: there is no such key, or the condition is false.
    """
    expected = _expected(if_value, if_revision)
    if prefix and (expected is not None or not key):
        raise ConfigError("--prefix needs a KEY that is not empty, and has no conditions; use zraft kv txn")
    with _client(config_file, timeout, node, harms=True) as client:
        if prefix:
            (removed,) = client.kv.transaction(then=[Delete(_raw(key), prefix=True)]).results
            existed = isinstance(removed, Removed) and removed.count > 0
        elif expected is not None:
            existed = _compare_and_set(client, key, expected, None) > 0
        else:
            existed = client.kv.delete(_raw(key))
    if as_json:
        print(json.dumps({**field("key", _raw(key)), "deleted": existed}))
    if not existed:
        raise _missing(key)


@app.command("list")
def list_entries(
    prefix: Prefix = "",
    *,
    revision: Revision = None,
    from_follower: FromFollower = False,
    stale: Stale = False,
    node: Node = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Print all keys that begin with PREFIX.

    One key per line, in order. With --json, an array of entries with their values.
    """
    with (
        _client(config_file, timeout, node) as client,
        _compacted_as_wrong_argument(),
        suggesting_stale("reads", is_stale=stale),
    ):
        if revision is None:
            entries = client.kv.list(_raw(prefix), from_follower=from_follower, stale=stale)
        else:
            wanted = Range(_raw(prefix), end_of_prefix(_raw(prefix)), revision)
            entries = client.kv.read(wanted, from_follower=from_follower, stale=stale).entries
    if as_json:
        make_private()
        print(json.dumps([shown(entry) for entry in entries]))
        return
    for entry in entries:
        print(printable(entry.key))


@app.command()
def export(
    prefix: Prefix = "", *, revision: Revision = None, config_file: ConfigFile = None, timeout: Timeout = 5.0
) -> None:
    """Print keys and values for zraft kv import.

    All keys that begin with PREFIX, at one revision, as the JSON array of zraft kv list --json with one entry to a
    line. Bytes that are not UTF-8 are in key_base64 or value_base64. A key with a TTL also has ttl_ms, the time that it
    has left. Progress goes to standard error, and --timeout is for each request.

    Exit code 3: the export is incomplete, and zraft kv import refuses it.
    """
    with _client(config_file, timeout, None) as client, _compacted_as_wrong_argument():
        transfer.export(client, _raw(prefix), revision)


@app.command("import")
def import_file(
    file: Annotated[str, typer.Argument(metavar="FILE", help="- is standard input.")],
    *,
    named: Annotated[
        Format | None, typer.Option("--format", metavar="FORMAT", help="zraft, etcd or consul; needed if several fit.")
    ] = None,
    leased: Annotated[bool, typer.Option("--leased", help="Also keys with a lease; they stay for good.")] = False,
    fences: Annotated[bool, typer.Option("--fences", help="Also the tokens of zraft fence.")] = False,
    ttl_keys: Annotated[
        TtlKeys | None,
        typer.Option("--ttl-keys", metavar="keep|skip", help="Import keys with a TTL, or leave them out."),
    ] = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Write all keys and values of FILE.

    FILE is the output of zraft kv export, zraft kv list --json, etcdctl get -w json, consul kv export or Consul's
    GET /v1/kv/?recurse. All of it is checked before anything is written, and an unknown field is refused. Its keys are
    overwritten, and other keys stay. Progress goes to standard error, and --timeout is for each request.

    A key with a TTL gets the time that it had left at the export. If FILE lacks that time, give --ttl-keys. With keep,
    such a key stays for good.

    An import is many transactions. If it stops half-way, it says how far it came, and can be repeated.

    Exit codes: 2 FILE is wrong, or 3 the cluster is unavailable, and nothing was written; 4 an outage stopped it; 6 the
    store is full.
    """
    with _client(config_file, timeout, None) as client:
        done = transfer.import_file(client, file, named, with_leased=leased, with_fences=fences, ttl_keys=ttl_keys)
    text = f"imported {transfer.keys_text(done.imported)} (format: {done.format})"
    print(json.dumps(done._asdict()) if as_json else text)


@app.command()
def txn(*, config_file: ConfigFile = None, timeout: Timeout = 5.0, as_json: AsJson = False) -> None:
    """Carry out a transaction, from standard input.

    Three parts, each ended by an empty line: conditions such as value("a") = "1", mod("a") > "7", version, create or
    lease; what to do if all of them hold: put KEY VALUE, get KEY [END], del KEY [END]; and what to do otherwise. All of
    it happens in one revision, or nothing. Input that ends within a line or within the conditions is refused, and so is
    text after the third part.

    Options as in etcdctl. put: --lease, --ignore-value, --ignore-lease, --prev-kv. del: --prefix, --from-key,
    --prev-kv. get: --prefix, --from-key, --rev, --limit, --sort-by, --order, --keys-only.

    Exit code 1: a condition was false, and the third part was carried out.
    """
    lines = standard_input().buffer
    if lines.isatty():
        print("\n".join(("three parts, each ended by an empty line:", *txn_text.PARTS)), file=sys.stderr)
    conditions, then, otherwise = txn_text.parts(lines)
    when = [txn_text.condition(line) for line in conditions]
    steps = [[txn_text.step(line) for line in part] for part in (then, otherwise)]
    with _client(config_file, timeout, None) as client, _compacted_as_wrong_argument():
        done = client.kv.transaction(when=when, then=steps[0], otherwise=steps[1])
    if as_json:
        results = [_result(each) for each in done.results]
        print(json.dumps({"succeeded": done.succeeded, "revision": done.revision, "results": results}))
    else:
        print("SUCCESS" if done.succeeded else "FAILURE")
        for each in done.results:
            print("\n" + _result_text(each))
    if not done.succeeded:
        raise typer.Exit(1)


@app.command(cls=WrapperCommand)
def watch(
    key: Key,
    *,
    command: Annotated[list[str] | None, typer.Argument(metavar="-- CMD", help="What to run for each change.")] = None,
    prefix: Annotated[bool, typer.Option("--prefix", help="All keys that begin with KEY.")] = False,
    end: Annotated[
        str | None, typer.Option("--end", metavar="END", help="All keys from KEY on, up to END and without it.")
    ] = None,
    no_puts: Annotated[bool, typer.Option("--no-puts", help="Leave out puts.")] = False,
    no_deletes: Annotated[bool, typer.Option("--no-deletes", help="Leave out deletes.")] = False,
    from_revision: Annotated[
        int | None,
        typer.Option(
            "--from-revision", min=1, max=NUMBER_MAX, metavar="N", help="Begin with the changes of revision N."
        ),
    ] = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Print each change of KEY until Ctrl-C.

    A line has the revision, put or delete, the key and the value.

    With CMD, run that for each change instead, one after the other. It gets the value on its standard input, and
    ZRAFT_CHANGE, ZRAFT_KEY and ZRAFT_REVISION. A failed run is retried after 1 to 30 s, until it succeeds or its key
    changes again. Later changes do not wait for that. A failed start is retried too, unless CMD was wrong from the
    beginning.

    No change is left out, and only a retry repeats one, also if nodes fail.
    """
    if prefix and end is not None:
        raise ConfigError("--prefix and --end both say which keys to watch; give one of them")
    if prefix:
        where: dict[str, bytes | None] = {"prefix": _raw(key)}
    else:
        where = {"key": _raw(key), "end": None if end is None else _raw(end)}
    # A change that is left out still ends the retries for its key, so a command needs them all.
    kinds = {} if command else {"puts": not no_puts, "deletes": not no_deletes}
    with (
        _client(config_file, timeout, None) as client,
        client.kv.watch(**where, **kinds, start_revision=from_revision or 0) as changes,  # type: ignore[arg-type]
    ):
        if command:
            follow.run_for_each(changes, command, puts=not no_puts, deletes=not no_deletes)
        else:
            follow.print_each(changes, _change if as_json else None)


@app.command()
def compact(
    revision: Annotated[int, typer.Argument(metavar="REVISION")],
    *,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
) -> None:
    """Compact the history: drop versions before REVISION.

    The store does so automatically when its history is larger than limits.history_bytes_max.
    """
    with _client(config_file, timeout, None) as client, _compacted_as_wrong_argument():
        client.kv.compact(revision)


@contextmanager
def _compacted_as_wrong_argument() -> Iterator[None]:
    """Exit with code 2 for a compacted revision, as for one in the future. Only a watch exits with 1 then."""
    try:
        yield
    except Compacted as error:
        raise InvalidRequest(str(error)) from error


def _client(config_file: Path | None, timeout_s: float, node: str | None, *, harms: bool = False) -> Client:
    """Return a client. For a command that `harms` data, first note which cluster it acts on if two run here."""
    config = client_config(config_file)
    if harms:
        note_which(config, config_file)
    return Client(config, timeout_s=timeout_s, node=node and resolve_role(config, node))


def _expected(value: str | None, revision: int | None, absent: bool = False) -> bytes | int | None:
    """Return the condition in the form of `compare_and_set`: the expected value as bytes, or the expected revision.

    Return None if there is no condition, or if the key must not exist.
    """
    condition_count = absent + (value is not None) + (revision is not None)
    if condition_count > 1:
        raise ConfigError("--if-absent, --if-value and --if-revision: give one of them; see zraft kv put --help")
    return revision if value is None else _raw(value)


def _compare_and_set(
    client: Client, key: str, expected: bytes | int | None, value: bytes | None, ttl_s: float | None = None
) -> int:
    """Write `value`, or delete the key for None, if the key is as `expected`; return the new revision, or raise."""
    revision = client.kv.compare_and_set(_raw(key), expected, value, ttl_s=ttl_s)
    if revision is None:
        name = printable(_raw(key))
        raise NotFound(f"{name}: not as expected, so it was not changed; zraft kv get {name} --json shows its value")
    return revision


def _missing(key: str) -> NotFound:
    return NotFound(f"{printable(_raw(key))}: no such key; zraft kv list shows all keys")


def _raw(argument: str) -> bytes:
    """Return the bytes that the shell passed; bytes that are not UTF-8 reach Python as surrogates."""
    return argument.encode("utf-8", "surrogateescape")


def _change(change: Change) -> dict[str, Any]:
    """Return a change for JSON."""
    if not change.removed:
        return {"change": "put", **shown(change.entry)}
    return {"change": "delete", **field("key", change.entry.key), "mod_revision": change.entry.mod_revision}


def _result(result: Written | Removed | Read | TransactionResult) -> dict[str, Any]:
    """Return what an operation of a transaction has done, for JSON."""
    match result:
        case Written():
            return {"put": True} | _previous(result)
        case Removed():
            return {"deleted": result.count} | _previous(result)
        case Read():
            return {"entries": [shown(entry) for entry in result.found.entries]}
    raise AssertionError("the text form has no transactions in transactions")


def _result_text(result: Written | Removed | Read | TransactionResult) -> str:
    """Return what an operation of a transaction has done, as etcdctl prints it."""
    match result:
        case Written():
            return "\n".join(["OK", *map(_entry_text, _replaced(result))])
        case Removed():
            return "\n".join([str(result.count), *map(_entry_text, _replaced(result))])
        case Read():
            return "\n".join(map(_entry_text, result.found.entries))
    raise AssertionError("the text form has no transactions in transactions")


def _entry_text(entry: KeyValue) -> str:
    return f"{printable(entry.key)}\n{printable(entry.value)}"


def _replaced(result: Written | Removed) -> list[KeyValue]:
    """Return the entries that --prev-kv has asked for."""
    if isinstance(result, Removed):
        return result.previous
    return [result.previous] if result.previous else []


def _previous(result: Written | Removed) -> dict[str, Any]:
    """Return the JSON key for the entries that --prev-kv has asked for; nothing if there are none."""
    return {"previous": [*map(shown, _replaced(result))]} if result.previous else {}
