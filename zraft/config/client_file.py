"""Updates the cluster's public keys in a client's configuration file, and leaves the rest of its text as it is."""

from collections.abc import Sequence
from pathlib import Path

from zraft.config.edit import UnusualLayout, with_option
from zraft.config.environment import read_text
from zraft.config.loading import load
from zraft.config.secret import write_private
from zraft.errors import ConfigError


def set_cluster_keys(files: Sequence[Path], keys: Sequence[str]) -> None:
    """Set `security.cluster_keys` in all files.

    Raises `ConfigError`, and changes nothing, if any is not a client file of this cluster.
    """
    texts = {file: _with_keys(file, keys) for file in files}
    for file, text in texts.items():
        write_private(file, text)


def _with_keys(file: Path, keys: Sequence[str]) -> str:
    text = read_text(file, "the file of a client")
    known = load(file, text=text, env={}).security.cluster_keys
    if known is None:
        raise ConfigError(f"{file}: has no security.cluster_keys; name a file that zraft key create has written")
    if not {*known.split()} & {*keys}:
        raise ConfigError(
            f"{file}: is for another cluster, or has missed a whole change of the secret;"
            " in the latter case, put this into it:"
            f' cluster_keys: "{" ".join(keys)}"'
        )
    try:
        return with_option(text, "security", "cluster_keys", " ".join(keys))
    except UnusualLayout as error:
        raise ConfigError(f"{file}: {error}") from error
