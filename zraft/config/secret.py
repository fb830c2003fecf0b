"""The secret file of the nodes, and the keys that a configuration gives to a process.

The file has one secret key a line, and comments after ``#``. A node listens with the first key, and accepts
all of them.
"""

import os
import re
import stat
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from zraft import named_files
from zraft.config.environment import read_text
from zraft.config.loading import load_again
from zraft.config.plain_text import refuse_plain_text
from zraft.config.schema import Config
from zraft.errors import ConfigError
from zraft.keys import KeyPair, Keyring, fingerprint, is_secret, new_pair, pair_of
from zraft.system.modes import lacks_modes
lazy from zraft.files import replace_text, sync_directory, why_unwritable

VARIABLE = "ZRAFT_SECURITY_SECRET_FILE"
KEYS_MAX = 4
"""The most keys in a secret file. A process that connects tries one after the other."""
_HEAD = "# The secret of a zraft cluster. Whoever has this file can read and change all data, and have scripts run.\n"
_COMMENT = re.compile(r"(?:^|\s)#")
"""A key in Z85 may have a ``#``, but not as its first character."""
_NEW = "new"
"""The last word of the comment of the secret that is replacing the others."""
_FIX = "copy the file from a node, or make one for a new cluster: zraft secret create FILE"


def read_secret(path: str | Path, *, once: bool = False) -> tuple[KeyPair, ...]:
    """Return the keys of a secret file; raise `ConfigError` if it has none, or anything else.

    `once` is passed to `read_text`.
    """
    return tuple(_read(path, once=once))


def new_secret_in(path: str | Path) -> KeyPair | None:
    """Return the key that `write_secret` has marked as new."""
    return next((pair for pair, comment in _read(path).items() if comment.split()[-1:] == [_NEW]), None)


def _read(path: str | Path, *, once: bool = False) -> dict[KeyPair, str]:
    """Return the keys, each with its comment."""
    found: dict[KeyPair, str] = {}
    text = read_text(Path(path), "the secret file", once=once)
    for number, line in enumerate(text.splitlines(), 1):
        key, *comment = _COMMENT.split(line.strip(), maxsplit=1)
        try:
            if key:
                found[pair_of(key.strip())] = "".join(comment)
        except ValueError as error:
            raise ConfigError(f"{path}:{number}: {error}; {_FIX}") from None
        if len(found) > KEYS_MAX:
            raise ConfigError(f"{path}: the secret file has more than {KEYS_MAX} keys; remove the old ones")
    if not found:
        raise ConfigError(f"{path}: the secret file has no key; {_FIX}")
    return found


def create_secret(path: Path) -> bool:
    """Write a new secret, unless the file exists; return whether it was written. Of two processes, only one writes."""
    file = private_file(path)
    if os.path.lexists(file):
        return False
    draft = file.with_name(f".{file.name}.{os.urandom(4).hex()}")
    try:
        write_secret(draft, [new_pair()])
        os.link(draft, file)
    except FileExistsError:
        return False
    except ConfigError as error:
        raise ConfigError(str(error).replace(str(draft), str(path), 1)) from error
    except OSError as error:
        raise ConfigError(f"{path}: cannot be written: {error.strerror}; choose another directory") from error
    finally:
        with suppress(OSError):
            draft.unlink()
    sync_directory(str(file.parent))
    return True


def write_secret(path: str | Path, pairs: Sequence[KeyPair], new: KeyPair | None = None) -> None:
    """Create or replace a secret file, in which `new` is replacing the other keys; raises like `write_private`."""
    write_private(path, secret_text(pairs, new))


def secret_text(pairs: Sequence[KeyPair], new: KeyPair | None = None) -> str:
    """Return the content of a secret file."""
    text = _HEAD
    for pair in pairs:
        mark = f", {_NEW}" if pair == new else ""
        text += f"{pair.secret}  # {fingerprint(pair.public)}{mark}\n"
    return text


def private_file(path: Path) -> Path:
    """Return the file that a path leads to; raise `ConfigError` if its links cannot be followed."""
    try:
        return named_files.followed(path)
    except OSError as error:
        raise ConfigError(f"{path}: cannot be written: {error.strerror}; name another file") from error


@contextmanager
def private_stream(path: Path) -> Iterator[Callable[[str], None]]:
    """Open a stream for the block, and yield a function that writes a text to it; both raise `ConfigError`."""

    def unwritable(error: OSError) -> ConfigError:
        return ConfigError(f"{named_files.output_name(path)}: cannot be written: {error.strerror}; name another file")

    def write(text: str) -> None:
        try:
            stream.write(text.encode())
            stream.sync()
        except OSError as error:
            raise unwritable(error) from error

    try:
        stream = named_files.open_stream(path)
    except OSError as error:
        raise unwritable(error) from error
    with stream:
        yield write


def write_private(path: str | Path, text: str) -> None:
    """Create a file that only its owner can read, or replace one and keep its owner and mode; atomically.

    Raises
    ------
    ConfigError
        It cannot be written.
    """
    file = Path(os.path.realpath(path))
    try:
        before = file.stat() if file.exists() else None
        replace_text(file, text, 0o600 if before is None else stat.S_IMODE(before.st_mode), is_user_file=True)
    except FileNotFoundError:
        raise ConfigError(f"{path}: there is no directory {file.parent}; make it") from None
    except OSError as error:
        raise ConfigError(f"{path}: cannot be written: {why_unwritable(error)}") from error


def exposure(path: str | Path) -> str:
    """Return a warning if all users can read a secret file; otherwise an empty text."""
    if not os.stat(path).st_mode & stat.S_IROTH:
        return ""
    fix = "move it to a file system with modes" if lacks_modes(Path(path).parent) else f"chmod 600 {path}"
    return f"{path}: other users can read the secret file; unless a container sets its mode: {fix}"


def node_secret(config: Config) -> tuple[KeyPair, ...]:
    """Return the keys of the secret file, none for plain text; raise `ConfigError` if a node cannot use them."""
    security = config.security
    if security.key is not None:
        source = config.origins.get("security.key", config.path)
        raise ConfigError(f"{source}: security.key is for a client; a node needs security.secret_file instead")
    refuse_plain_text(config)
    return () if security.secret_file is None else read_secret(security.secret_file)


def node_keyring(config: Config) -> Keyring | None:
    """Return the keys of a node, which stay until it is started again; raises like `node_secret`."""
    pairs = node_secret(config)
    return Keyring.of_secret(pairs, "security.secret_file") if pairs else None


def keyring_of(config: Config) -> Keyring | None:
    """Return the keys with which a client or a command connects; None for plain text.

    A client's own key comes before the secret. Raises `ConfigError` if the secret file cannot be used.
    """
    security = config.security
    if security.key is not None and security.cluster_keys is not None:
        # The function that reads the keys again, which is possible only if they come from the file.
        read = None if "security.key" in config.origins else partial(_of_client_file, config.path)
        source = config.origins.get("security.key", config.path)
        return Keyring(pair_of(security.key), tuple(security.cluster_keys.split()), source, read)
    return None if security.secret_file is None else _of_secret_file(security.secret_file)


def keyring_of_variable() -> Keyring | None:
    """Return the secret that ZRAFT_SECURITY_SECRET_FILE names, for a client without a configuration."""
    path = os.environ.get(VARIABLE)
    if path and is_secret(path):
        raise ConfigError(f"{VARIABLE}: seems to be the secret itself; give its path instead")
    return _of_secret_file(os.path.abspath(path)) if path else None


def _of_client_file(path: str) -> Keyring | None:
    return keyring_of(load_again(path))


def _of_secret_file(path: str) -> Keyring:
    return Keyring.of_secret(read_secret(path), path, partial(_of_secret_file, path))
