"""A join token as text and JSON, for ``zraft token create`` and ``zraft init``."""

from zraft.admin.tokens import Token
from zraft.text import iso


def token_keys(token: Token) -> dict[str, object]:
    """Return what ``--json`` prints of a new token."""
    return {"token": token.word, "name": token.name, "expires": iso(token.ends_s * 1_000)}


def invitation(token: Token, options: str) -> str:
    """Return the lines that tell how to use the first token. `options` are those that each host needs too."""
    command = f"zraft join {token.word} --listen tcp://HOST:PORT{options}"
    return f"On each other host, with its own address:\n\n  {command}\n\n{warning(token)}"


def warning(token: Token) -> str:
    """Return what a token allows, and until when."""
    return f"{token.name} gives access to the cluster's secret until {iso(token.ends_s * 1_000)}"
