"""The optional file with the state digests of a clean stop, for `zraft.replica.divergence.replay_check`."""

from pathlib import Path

import msgspec
from loguru import logger

from zraft.files import replace_text
from zraft.wire.comparison import Digests

NAME = "digests.json"
STOP_MS_MAX = 5_000
"""How long a clean stop waits for the digests: half of what a supervisor grants beyond the time for hooks."""


def read(directory: Path) -> Digests | None:
    """Return the digests in a data directory; None if it has none."""
    try:
        return msgspec.json.decode((directory / NAME).read_bytes(), type=Digests)
    except FileNotFoundError:
        return None
    except (OSError, ValueError, msgspec.MsgspecError) as error:
        logger.warning("{} cannot be read, so the replay of the log is not checked: {}", directory / NAME, error)
        return None


def write(directory: Path, digests: Digests) -> None:
    """Replace the digests in a data directory."""
    try:
        replace_text(directory / NAME, msgspec.json.encode(digests).decode(), 0o600)
    except OSError as error:
        logger.warning(
            "{} cannot be written, so the next replay of the log is not checked: {}", directory / NAME, error
        )
