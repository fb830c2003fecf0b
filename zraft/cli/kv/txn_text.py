"""The text that ``zraft kv txn`` reads: the form that etcdctl takes.

Three parts, each ended by an empty line: conditions, what to do if all of them hold, and what to do otherwise::

    mod("app/colour") = "7"
    value("app/mode") != "off"

    put app/colour green
    get app/ --prefix

    get app/colour
"""

import codecs
import os
import re
import select
from itertools import islice
from typing import BinaryIO

from zraft.cli.common.options import NUMBER_MAX, lease_number
from zraft.cli.common.width import fit
from zraft.client.transactions import Compare, Delete, Put, Step, span
from zraft.errors import ConfigError, TooLarge, TooManyOperations
from zraft.machines.kv.commands import OPERATIONS_MAX, Field, Range

PARTS = ("compares:", "success requests (get, put, del):", "failure requests (get, put, del):")
"""The titles of the three parts, which are shown to a user who types at a terminal."""
TEXT_BYTES_MAX = 4 * (12 << 20)
"""The largest transaction that a node takes, with an escape of four characters for each byte."""
_TOO_LONG = (
    f"the input has more than {TEXT_BYTES_MAX:,} bytes, which no transaction needs; for many keys: zraft kv import"
)
_SHOWN_MAX = 200
_WORDS_MAX = 64
_FIELDS = {
    **dict.fromkeys(("ver", "version"), "version"),
    **dict.fromkeys(("c", "create"), "create_revision"),
    **dict.fromkeys(("m", "mod"), "mod_revision"),
    **dict.fromkeys(("val", "value"), "value"),
    "lease": "lease",
}
_QUOTED = r'("(?:[^"\\]++|\\.)*+"|`[^`]*`)'
_COMPARE = re.compile(rf"\s*(\w+)\(\s*{_QUOTED}\s*\)\s*(=|!=|<|>)\s*{_QUOTED}\s*")
_ESCAPE = re.compile(r"\\(x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8}|[0-7]{3}|.)")
_CONTROLS = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v", '"': '"', "\\": "\\"}
_QUOTED_WORD = r""""(?:[^"\\]++|\\.)*+"|'[^']*'"""
_WORD = re.compile(rf"(?:{_QUOTED_WORD})(?!\S)|\S+", re.ASCII)
_WITH_VALUE = {"--lease", "--rev", "--limit", "--sort-by", "--order", "--consistency"}
"""The options that take a value. All others are flags."""
_BOOLEANS = {
    **dict.fromkeys(("1", "t", "T", "true", "True", "TRUE"), True),
    **dict.fromkeys(("0", "f", "F", "false", "False", "FALSE"), False),
}
_WITHOUT_EFFECT = {"--consistency", "--print-value-only"}
"""Etcdctl takes these in a transaction, where they change nothing."""
_OPTIONS = {
    b"put": {"--lease", "--prev-kv", "--ignore-value", "--ignore-lease"},
    b"del": {"--prefix", "--from-key", "--prev-kv"},
    b"get": {"--prefix", "--from-key", "--rev", "--limit", "--sort-by", "--order", "--keys-only", *_WITHOUT_EFFECT},
}
_ORDERS = {
    "KEY": Field.KEY,
    "VERSION": Field.VERSION,
    "CREATE": Field.CREATED,
    "MODIFY": Field.CHANGED,
    "VALUE": Field.VALUE,
}


def parts(file: BinaryIO) -> list[list[str]]:
    """Return the lines of the three parts. The input may end after any line of the second or third part.

    There is one exception. If the second part is empty and the third one writes, the third must end with its empty
    line. Otherwise the user has more likely typed two empty lines after the conditions by mistake.
    """
    # The parts so far. The last one is still open, so a fourth one means that the third has ended with its empty line.
    found: list[list[str]] = [[]]
    bytes_left = TEXT_BYTES_MAX
    while len(found) <= len(PARTS) and (raw := file.readline(bytes_left + 1)):
        line = _line(raw, bytes_left)
        bytes_left -= len(raw)
        if not line.strip():
            found.append([])
        elif len(found[-1]) < OPERATIONS_MAX:
            found[-1].append(line)
        else:
            raise TooManyOperations(f"a part of a transaction has at most {OPERATIONS_MAX} lines")
    if len(found) == 1:
        raise ConfigError("the input ends before the empty line after the conditions, so nothing was done")
    if len(found) == len(PARTS) and found[0] and not found[1] and any(line.split()[0] != "get" for line in found[2]):
        raise ConfigError(
            "two empty lines follow the conditions, so the writes would happen if these are false; nothing was done;"
            " remove one of them, or end the third part with an empty line too if that is meant"
        )
    if len(found) > len(PARTS):
        _check_rest(file, bytes_left)
    return [*found, []][: len(PARTS)]  # Adds a missing third part, and drops the empty fourth one.


def _line(raw: bytes, left: int) -> str:
    """Return a line as text; `left` is how many bytes the input may still have."""
    if len(raw) > left:
        raise TooLarge(_TOO_LONG)
    is_first = left == TEXT_BYTES_MAX  # Some editors begin a file with a byte order mark.
    if is_first and raw.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        raise ConfigError("the input is UTF-16; save it as UTF-8")
    line = raw.decode("utf-8-sig" if is_first else "utf-8", "surrogateescape")
    if line.strip() and not line.endswith("\n"):
        raise ConfigError(
            f"{_short(line)}: the input may be cut off, so nothing was done; end its last line with a newline"
        )
    return line.rstrip("\r\n")


def _check_rest(file: BinaryIO, left: int) -> None:
    """Refuse text after the third part. On a terminal, that is only what was pasted with it."""
    rest = b"" if file.isatty() else file.read(left + 1)
    while file.isatty() and select.select([file], [], [], 0)[0] and (pasted := file.readline()):
        rest += pasted
    if text := rest.strip():
        line = text.partition(b"\n")[0].rstrip().decode("utf-8", "surrogateescape")
        raise ConfigError(
            f"{_short(line)}: text after the third part, so nothing was done;"
            " each empty line ends a part, so write only one between them"
        )
    if len(rest) > left:
        raise TooLarge(_TOO_LONG)


def _short(line: str) -> str:
    return fit(line, _SHOWN_MAX)


def condition(line: str) -> Compare:
    """Return the condition of a line such as ``mod("key") > "3"``."""
    match = _COMPARE.fullmatch(line)
    if match is None or match[1] not in _FIELDS:
        raise ConfigError(
            f'{_short(line)}: not a condition; write value("KEY") = "VALUE", or version, create, mod or lease'
        )
    field_word, quoted_key, operator, quoted_operand = match.groups()
    field = _FIELDS[field_word]
    operand = _unquoted(quoted_operand)
    if field == "value":
        return Compare(_unquoted(quoted_key), field, operator, operand)
    try:
        number = int(operand, 16 if field == "lease" else 10)
    except ValueError:
        raise ConfigError(f"{_short(line)}: {field} is compared with a number, not {quoted_operand}") from None
    if number < 0:
        # No field is negative, so this condition holds always or never. A comparison of the version with the highest
        # number, which no version reaches, has the same result.
        always_holds = operator in (">", "!=")
        return Compare(_unquoted(quoted_key), "version", "<" if always_holds else ">", NUMBER_MAX)
    return Compare(_unquoted(quoted_key), field, operator, number)


def _unquoted(text: str) -> bytes:
    """Return the bytes that a quoted text stands for, with the escapes of etcdctl."""
    if text.startswith("`"):
        return text[1:-1].encode("utf-8", "surrogateescape")
    found = bytearray()
    at = 0
    inner = text[1:-1]
    for escape in _ESCAPE.finditer(inner):
        found += inner[at : escape.start()].encode("utf-8", "surrogateescape") + _character(escape[1])
        at = escape.end()
    return found.take_bytes() + inner[at:].encode("utf-8", "surrogateescape")


def _character(code: str) -> bytes:
    """Return what follows a backslash as bytes. Where that means nothing, the backslash stays."""
    if len(code) == 1:
        return _raw(_CONTROLS.get(code, f"\\{code}"))
    try:
        if code[0] in "uU":
            return chr(int(code[1:], 16)).encode()
        return bytes([int(code[1:], 16) if code[0] == "x" else int(code, 8)])
    except ValueError, OverflowError:
        raise ConfigError(f"\\{code}: there is no such character; write \\\\ for a backslash") from None


def step(line: str) -> Step:
    """Return the operation of a line such as ``put KEY VALUE``, ``get KEY --prefix`` or ``del KEY END``."""
    try:
        return _step(*_arguments(line))
    except ValueError as error:
        raise ConfigError(
            f"{_short(line)}: {error}; write put KEY VALUE [--lease=ID], get KEY [END] [--prefix] or del KEY"
            " [END] [--prefix]"
        ) from None


def _arguments(line: str) -> tuple[list[bytes], dict[str, str]]:
    """Return the words of a line without their quotes, and the options. A quoted word is never an option."""
    words: list[bytes] = []
    options: dict[str, str] = {}
    single_dash_words: list[str] = []
    found = [word[0] for word in islice(_WORD.finditer(line), _WORDS_MAX + 1)]
    if len(found) > _WORDS_MAX:
        raise ValueError("too many words (a value with blanks needs quotes)")
    remaining = iter(found)
    for word in remaining:
        name, equals, value = word.partition("=")
        if word == "--":
            words += map(_word, remaining)
        elif name in _WITH_VALUE:
            options[name] = os.fsdecode(_word(value if equals else next(remaining, "")))
        elif not word.startswith("--"):
            words.append(_word(word))
            if word.startswith("-"):
                single_dash_words.append(word)
        elif (equals and value not in _BOOLEANS) or not any(name in known for known in _OPTIONS.values()):
            options[word] = ""  # An unknown flag, or one with a wrong value. `_step` refuses it, and quotes it whole.
        elif _BOOLEANS.get(value, True):  # A flag alone, or as --prefix=true.
            options[name] = ""
        else:  # As --prefix=false.
            options.pop(name, None)
    # A mistyped option must not pass as the key of a range: `del -p app/` would delete the keys from -p up to app/.
    if single_dash_words and words[2:] and words[0] != b"put":
        raise ValueError(f"no such option: {single_dash_words[0]} (if it is a key, put it in quotes)")
    return words, options


def _word(typed: str) -> bytes:
    """Return the bytes of a word. Only a quote at its beginning counts as quoting, so JSON needs none around it."""
    if not typed.startswith(("'", '"')):
        return _raw(typed)
    if not re.fullmatch(_QUOTED_WORD, typed):
        raise ValueError("a quote must be closed at the end of its word")
    return _raw(typed[1:-1]) if typed.startswith("'") else _unquoted(typed)


def _step(words: list[bytes], options: dict[str, str]) -> Step:
    """Return the operation for the words and options of a line; raise `ValueError` if they are wrong."""
    if len(words) not in (2, 3) or words[0] not in _OPTIONS:
        raise ValueError("not an operation")
    verb = words[0]
    key = words[1]
    value_or_end = (*words, None)[2]  # The third word, if there is one.
    if unknown := options.keys() - _OPTIONS[verb]:
        raise ValueError(f"no such option: {min(unknown)}")
    previous = "--prev-kv" in options
    if verb == b"put":
        keeps_value = "--ignore-value" in options
        if (value_or_end is None) != keeps_value:
            raise ValueError("give either a value or --ignore-value")
        # A lease of 0 means none.
        lease = None if re.fullmatch("0+", options.get("--lease", "0")) else lease_number(options["--lease"])
        return Put(key, value_or_end or b"", lease, previous, keeps_value, "--ignore-lease" in options)
    range_count = (value_or_end is not None) + ("--prefix" in options) + ("--from-key" in options)
    if range_count > 1:
        raise ValueError("give one of END, --prefix and --from-key")
    # An empty end means all keys from `key` on, which etcd writes as a NUL. None means this key alone.
    end = b"" if "--from-key" in options or value_or_end == b"\0" else value_or_end or None
    key, end = span(key, end, prefix="--prefix" in options)
    return Delete(key, previous=previous, end=end) if verb == b"del" else _range(key, end, options)


def _range(key: bytes, end: bytes | None, options: dict[str, str]) -> Range:
    """Return the query of a ``get`` with these options."""
    revision = options.get("--rev", "0")
    limit = options.get("--limit", "0")
    field = options.get("--sort-by", "KEY").upper()
    order = options.get("--order", "ASCEND").upper()
    if options.get("--consistency", "l") not in ("l", "s"):
        raise ValueError("--consistency needs l or s")
    if not (revision.removeprefix("-").isdecimal() and limit.removeprefix("-").isdecimal()):
        raise ValueError("--rev and --limit need a number")
    if field not in _ORDERS or order not in ("ASCEND", "DESCEND"):
        raise ValueError(f"--sort-by needs one of {', '.join(_ORDERS)}, and --order ASCEND or DESCEND")
    return Range(
        key,
        end,
        max(0, int(revision)),
        max(0, int(limit)),
        _ORDERS[field],
        order == "DESCEND",
        "--keys-only" in options,
    )


def _raw(word: str) -> bytes:
    return word.encode("utf-8", "surrogateescape")
