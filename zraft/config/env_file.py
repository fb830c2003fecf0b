r"""The syntax of files with ``KEY=VALUE`` lines, which follows that of systemd and Docker Compose.

Where the two differ, ``\n``, ``\r``, ``\t``, ``export`` and values without quotes are as in Compose. As in systemd,
nothing is expanded, ``;`` starts a comment line, and a backslash in double quotes can join two lines.
"""

import re
from collections.abc import Container, Mapping

from zraft.errors import ConfigError

# A statement is an empty line or a comment, an assignment, or else a mistake. The value of an assignment is in single
# quotes, in double quotes, or bare. `[^\S\n]` matches white space within a line.
_STATEMENT = re.compile(
    r"""[^\S\n]*+
    (?: (?:[#;].*)?
      | (?:export[^\S\n]+)? (?P<key>[A-Za-z_][A-Za-z0-9_.]*) [^\S\n]* =
        (?: [^\S\n]* (?: '(?P<single>[^']*)' | "(?P<double>(?:[^"\\]|\\[\s\S])*)" ) [^\S\n]* (?:\#.*)?
          | (?! [^\S\n]*+ ['"] | [^\S\n]++ \#\s ) (?P<bare>.*) )
      | (?P<mistake>.+) )
    \n""",
    re.VERBOSE,
)
_REFERENCE = re.compile(r"\$(?:\{(?P<braced>[A-Za-z_][\w.]*)[}:?+-]|(?P<bare>[A-Za-z_]\w*))")
"""What a shell would expand: ``${NAME}``, ``${NAME:-default}`` or ``$NAME``."""
_ADVICE = "not KEY=VALUE; correct the line, or start it with #"
_COMMENT_ADVICE = 'a comment or a value? Programs differ; write KEY="" # comment, or put the value in quotes'
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "\n": "", '"': '"', "\\": "\\", "$": "$", "`": "`"}


def variables(text: str, file: str) -> dict[str, str]:
    """Return the variables in the text of a file; raise `ConfigError` with each line that is no assignment."""
    text = re.sub(r"\r\n?", "\n", text)
    values = {}
    mistakes = []
    line = 1
    for statement in _STATEMENT.finditer(text + "\n"):
        if statement["mistake"]:
            advice = _COMMENT_ADVICE if re.match(r"[^=]*=\s+#", statement["mistake"]) else _ADVICE
            mistakes.append(f"{file}:{line}: {advice}")
        elif statement["key"]:
            values[statement["key"]] = _value(statement)
        line += statement[0].count("\n")
    if mistakes:
        raise ConfigError(*mistakes)
    return values


def unexpanded_warning(values: Mapping[str, str], source: str, known: Container[str]) -> str:
    """Return a warning that names the references to variables in the `values` of `source`; empty if there are none.

    Without braces, only the `known` variables count, because passwords and their hashes often contain a dollar sign.
    """
    places = [
        f"${{{found['braced']}}} in {name}" if found["braced"] else f"{found[0]} in {name}"
        for name, value in values.items()
        for found in _REFERENCE.finditer(value)
        if found["braced"] or found["bare"] in known
    ]
    if not places:
        return ""
    return (
        f"variables in {source} are not expanded, so this stays text: {', '.join(dict.fromkeys(places))}; write it out"
    )


def _value(statement: re.Match[str]) -> str:
    if statement["double"] is not None:
        return re.sub(r"(?s)\\(.)", lambda escape: _ESCAPES.get(escape[1], escape[0]), statement["double"])
    if statement["single"] is not None:
        return statement["single"]
    return re.sub(r"\s#.*", "", statement["bare"].lstrip()).rstrip()
