"""A join token as text and JSON, for ``zraft token create`` and ``zraft init``."""

from zraft.admin.tokens import Token
from zraft.text import iso


def join_command(word: str, options: str = "") -> str:
    """Return the line that joins a host. The shell itself runs ``echo``, so no process has the token as an argument."""
    return f"echo {word} | zraft join - --listen tcp://HOST:PORT{options}"


def token_keys(token: Token, options: str = "") -> dict[str, object]:
    """Return what ``--json`` prints of a new token. `options` are as for `invitation`."""
    return {
        "token": token.word,
        "name": token.name,
        "expires": iso(token.ends_s * 1_000),
        "join_command": join_command(token.word, options),
    }


def invitation(token: Token, options: str) -> str:
    """Return the lines that tell how to use the first token. `options` are those that each host needs too."""
    return f"On each other host, with its own address:\n\n  {join_command(token.word, options)}\n\n{warning(token)}"


def warning(token: Token) -> str:
    """Return what a token allows, and until when."""
    return f"{token.name} gives access to the cluster's secret until {iso(token.ends_s * 1_000)}"
