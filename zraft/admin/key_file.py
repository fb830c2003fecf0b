"""Creates a key pair for a client: registers the public key, and writes the one file that the client needs.

The file is written first, and removed again if the cluster refuses the key. So no key is registered without its file.
If the outcome is unknown the file stays, and the same call with `keep` completes the work.

A write to a stream cannot be undone. So a stream is written last, and the key is revoked if the write fails.
"""

import json
import os
import shlex
from pathlib import Path

import msgspec

from zraft.client.client import Client
from zraft.config import Config, load
from zraft.config.schema import Election, Heartbeat
from zraft.config.secret import keyring_of, private_file, private_stream, write_private
from zraft.errors import AccessDenied, ConfigError, InvalidRequest, OutcomeUnknown, SessionExpired, Unavailable
from zraft.files import why_unwritable
from zraft.keys import KeyPair, Keyring, new_pair
from zraft.machines.keys.commands import Create, Key, check
from zraft.machines.kv.commands import printable


def encrypted(config: Config) -> Keyring:
    """Return the keyring of a configuration; raise `ConfigError` if the cluster is not encrypted."""
    keyring = keyring_of(config)
    if keyring is None:
        raise ConfigError(
            f"{config.path or 'the configuration'}: there is no security.secret_file, "
            "and a cluster without a secret asks for no keys; to turn encryption on, see zraft help security"
        )
    return keyring


def create_key_file(
    config: Config,
    path: Path,
    name: str,
    role: str,
    *,
    prefix: bytes = b"",
    keep: bool = False,
    replace: bool = False,
    timeout_s: float = 5.0,
) -> tuple[Key, bool]:
    """Create and register a client key, and write its file; return the key, and whether it is new.

    With `keep`, a file whose key has the same name, role and prefix keeps that key, and is rewritten only if the
    cluster has another id, secret, member or address by now. A file with a key that the cluster no longer knows gets a
    new one. With `replace`, any other key of this name is revoked first, and the file may be for another secret, as
    after a restore on a new host.

    Raises
    ------
    ConfigError
        The cluster has no secret, or the file exists or cannot be written.
    InvalidRequest
        Name, role or prefix is invalid, or the name is taken.
    """
    keyring = encrypted(config)
    pair = new_pair()
    wanted = Create(name, pair.public, role, prefix)
    check(wanted)
    # The configuration in the file that exists at `path`, and the keys that this file holds.
    earlier, held = _earlier_file(path, keep=keep) or (None, None)
    with Client(config, timeout_s=timeout_s) as client:
        known = {key.public: key for key in client.keys.list()}
        # The cluster's record of the file's key; None if there is no file, or the cluster does not know its key.
        key = None if held is None else known.get(held.own.public)
        if replace and key is not None and key.name == name and not _is_same(key, wanted):
            key = None  # It has another role or prefix, so it is replaced below.
        if earlier is not None and held is not None and key is not None:  # Keep the file's key.
            _check_same(key, wanted, path)
            text = _text(config, client, wanted, held.own, keyring)
            if _is_outdated(earlier, load(path, text=text, env={})):
                write_private(path, text)
            return key, False
        if held is not None and not replace and not {*held.servers} & {*keyring.servers}:
            raise ConfigError(f"{_foreign(path)}, or add --replace if this cluster has replaced that of the file")
        text = _text(config, client, wanted, pair, keyring)
        if replace and any(each.name == name for each in known.values()):
            _check_writable(path)
            client.keys.revoke(name)
        return _register(client, wanted, path, text, replaces=held is not None), True


def send_key_file(
    config: Config, stream: Path, name: str, role: str, *, prefix: bytes = b"", timeout_s: float = 5.0
) -> tuple[Key, str]:
    """Make a key, and write its file to a stream; return the key and that text. Raises like `create_key_file`."""
    keyring = encrypted(config)
    pair = new_pair()
    wanted = Create(name, pair.public, role, prefix)
    check(wanted)
    fix = f"if zraft key list shows {name}, revoke it; then repeat the command"
    with private_stream(stream) as write, Client(config, timeout_s=timeout_s) as client:
        text = _text(config, client, wanted, pair, keyring)
        try:
            key = client.keys.add(name, pair.public, role, prefix=prefix)
        except (OutcomeUnknown, SessionExpired) as error:
            raise OutcomeUnknown(f"nothing is written: the cluster has not confirmed the key in time; {fix}") from error
        try:
            write(text)
        except ConfigError as error:
            try:
                client.keys.revoke(name)
            except (OutcomeUnknown, SessionExpired, Unavailable) as failure:
                raise OutcomeUnknown(f"{error}; {fix}") from failure
            raise
    return key, text


def _is_outdated(earlier: Config, present: Config) -> bool:
    """Return whether a key file lacks the current cluster id, a cluster key or a member's address.

    Otherwise the file is left alone, which preserves its user's edits.
    """

    def facts(config: Config) -> set[object]:
        members = ((each.id, each.peer, each.client, each.events) for each in config.nodes)
        return {config.cluster_id, *(config.security.cluster_keys or "").split(), *members}

    return not facts(present) <= facts(earlier)


def _earlier_file(path: Path, *, keep: bool) -> tuple[Config, Keyring] | None:
    """Return the configuration and keys of an existing key file, or None; `ConfigError` if it must not be replaced."""
    if not os.path.lexists(private_file(path)):
        return None
    if not keep:
        raise ConfigError(f"{path} exists; name another file with --output, or use the key in it with --keep")
    earlier = load(path, env={})
    held = keyring_of(earlier) if earlier.security.key is not None else None
    if held is None:
        raise _foreign(path)
    return earlier, held


def _foreign(path: Path) -> ConfigError:
    """Return the error for an existing file that has no key of this cluster."""
    return ConfigError(f"{path} exists, and has no key of this cluster; name another file with --output")


def _check_writable(path: Path) -> None:
    if not os.access(private_file(path).parent, os.W_OK | os.X_OK):
        raise ConfigError(f"{path}: its directory is missing or cannot be written; the old key stays")


def _is_same(key: Key, wanted: Create) -> bool:
    return (key.name, key.role, key.prefix) == (wanted.name, wanted.role, wanted.prefix)


def _check_same(key: Key, wanted: Create, path: Path) -> None:
    if not _is_same(key, wanted):
        raise ConfigError(f"{path} has the key {described(key)}; revoke that first, or name another file with --output")


def described(key: Key | Create) -> str:
    """Return name, role and prefix of a key on one line."""
    prefix = f", prefix {printable(key.prefix)}" if key.prefix else ""
    return f"{key.name} (role {key.role}{prefix})"


def renewal_command(key: Key, config: Config) -> str | None:
    """Return the command that creates a key like `key` in the cluster of `config`; None if no command can."""
    if b"\0" in key.prefix:  # An argument ends there, so the new key would allow more.
        return None
    prefix = f" --prefix {_shell_word(key.prefix)}" if key.prefix else ""
    # With DNS discovery, the command runs in a container, and the client's file is outside.
    output = "--keep --replace" if config.discovery.dns is None else "--output -"
    cluster = f" --config {shlex.quote(config.path)}" if config.path else ""
    return f"zraft key create {key.name} --role {key.role}{prefix} {output}{cluster}"


def _shell_word(data: bytes) -> str:
    """Return the word of a shell that stands for these bytes, on one printable line."""
    text = os.fsdecode(data)
    if text.isprintable():
        return shlex.quote(text)
    return "$'" + "".join(f"\\x{byte:02x}" for byte in data) + "'"


def _register(client: Client, wanted: Create, path: Path, text: str, *, replaces: bool) -> Key:
    """Write the key file and register its key; restore or remove the file if the key is certainly not registered."""
    earlier = path.read_text(errors="replace") if replaces else None
    if not replaces:
        _create_empty(path)
    try:
        write_private(path, text)
        return client.keys.add(wanted.name, wanted.public, wanted.role, prefix=wanted.prefix)
    except (OutcomeUnknown, SessionExpired) as error:
        raise OutcomeUnknown(
            f"{path} is written, but the cluster has not confirmed its key in time; repeat the command with --keep"
        ) from error
    except ConfigError, InvalidRequest, Unavailable, AccessDenied:
        if earlier is None:
            private_file(path).unlink()
        else:
            write_private(path, earlier)
        raise


def _create_empty(path: Path) -> None:
    """Create the file exclusively, since another command may want the same path at the same time."""
    try:
        os.close(os.open(private_file(path), os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600))
    except FileExistsError:
        raise ConfigError(f"{path} exists; name another file with --output") from None
    except FileNotFoundError, NotADirectoryError:
        raise ConfigError(f"{path}: there is no directory {path.parent}; make it") from None
    except OSError as error:
        raise ConfigError(f"{path}: cannot be written: {why_unwritable(error)}") from error


def _address_lines(config: Config, client: Client) -> list[str]:
    """Return the YAML lines that locate the nodes: DNS discovery, or the members' endpoints."""
    if config.discovery.dns is not None:
        return _section("discovery", dns=config.discovery.dns, port=config.discovery.port)
    lines = ["nodes:"]
    for member in client.members.list().members:
        if member.endpoints is None:
            continue
        fields = {"id": member.node, **msgspec.structs.asdict(member.endpoints), "http": member.http, "join": True}
        if any(fields[port].startswith("ipc://") for port in ("peer", "client", "events")):
            raise ConfigError(
                f"{member.node} has an ipc endpoint, which asks nobody for a key; "
                "keys need tcp://HOST:PORT for all nodes"
            )
        lines.append("  - {" + ", ".join(f"{key}: {json.dumps(each)}" for key, each in fields.items() if each) + "}")
    return lines


def _text(config: Config, client: Client, key: Create, pair: KeyPair, keyring: Keyring) -> str:
    """Return the content of a key file: a YAML configuration with the key, and all that a client needs to connect."""
    limits = config.limits
    heading = f"# The key {described(key)} of a zraft cluster. Keep this file secret."
    lines = [
        heading.encode("ascii", "backslashreplace").decode(),
        *_section("cluster", name=config.cluster.name, id=f"{client.topology().cluster_id:016x}"),
        *_section("security", key=pair.secret, cluster_keys=" ".join(keyring.servers)),
        *_address_lines(config, client),
        *_section("limits", key_bytes_max=limits.key_bytes_max, value_bytes_max=limits.value_bytes_max),
    ]
    if (config.election, config.heartbeat) != (Election(), Heartbeat()):  # A client derives its timeouts from these.
        lines += _section("election", **msgspec.structs.asdict(config.election))
        lines += _section("heartbeat", **msgspec.structs.asdict(config.heartbeat))
    return "\n".join(lines) + "\n"


def _section(section: str, /, **options: object) -> list[str]:
    return [f"{section}:", *(f"  {option}: {json.dumps(value)}" for option, value in options.items())]
