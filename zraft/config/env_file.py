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
_CONTINUED_ADVICE = (
    "ends in a backslash, which joins lines only in double quotes; put the whole value in double quotes, or in single"
    " quotes to keep the backslash"
)
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "\n": "", '"': '"', "\\": "\\", "$": "$", "`": "`"}


def variables(text: str, file: str, continued: list[str] | None = None) -> dict[str, str]:
    """Return the variables in the text of a file; raise `ConfigError` with each line that is no assignment.

    A bare value that ends in a blank and a backslash stays as it is, although systemd would join the next line to it.
    A message on each such line is appended to `continued`.
    """
    continued = [] if continued is None else continued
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
            if _is_continued(statement):
                continued.append(f"{file}:{line}: the value of {statement['key']} {_CONTINUED_ADVICE}")
        line += statement[0].count("\n")
    if mistakes:
        raise ConfigError(*continued, *mistakes)  # The rest of a continued line is often the mistake.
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


def _is_continued(statement: re.Match[str]) -> bool:
    """Return whether an assignment has a bare value that ends in a blank and a backslash."""
    if statement["bare"] is None:
        return False
    before_comment = re.sub(r"(?<=\S)\s+#.*", "", statement["bare"])
    return before_comment.rstrip().endswith((" \\", "\t\\"))


def _value(statement: re.Match[str]) -> str:
    if statement["double"] is not None:
        return re.sub(r"(?s)\\(.)", lambda escape: _ESCAPES.get(escape[1], escape[0]), statement["double"])
    if statement["single"] is not None:
        return statement["single"]
    return re.sub(r"\s#.*", "", statement["bare"].lstrip()).rstrip()
