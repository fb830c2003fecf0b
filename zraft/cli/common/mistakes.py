"""Turns a mistake in a command line into one sentence that says what to type instead.

A `context` here is typer's context of the command or group that has refused the line. `arguments` are all words after
``zraft``.
"""

import difflib
import re
import shlex
from collections.abc import Iterable, Mapping, Sequence
from shutil import which
from typing import Any

from zraft.cli.common.aliases import ALIASES
from zraft.errors import ConfigError
from zraft.text import common_prefix

_SYNONYMS = {
    "cat": ("get",),
    "create": ("register", "up"),
    "del": ("delete", "remove"),
    "delete": ("remove",),
    "history": ("leaders",),
    "init": ("up",),
    "list": ("history",),
    "log": ("logs",),
    "ls": ("list", "status"),
    "ps": ("status",),
    "read": ("get",),
    "remove": ("delete",),
    "rm": ("delete", "remove"),
    "run": ("up",),
    "scale": ("add",),
    "set": ("put", "change"),
    "show": ("get", "list"),
    "unisolate": ("heal",),
    "unpartition": ("heal",),
    "unpause": ("resume",),
    "write": ("put",),
}
"""Verbs of other tools, with those of zraft for the same thing."""
_STATUS_SYNONYMS = {"health": "status", "top": "monitor", "watch": "monitor"}
"""Commands with which other tools show the overall state, and the zraft command for each."""
_ELSEWHERE = {
    "zraft job check": "zraft hooks check",
    "zraft job drain": "zraft member drain NODE",
    "zraft job move": "zraft leader --transfer NODE",
    "zraft job pause": "zraft hooks pause",
    "zraft job resume": "zraft hooks resume",
    "zraft job transfer": "zraft leader --transfer NODE",
    "zraft job undrain": "zraft member undrain NODE",
    "zraft job unpause": "zraft hooks resume",
}
"""Commands that people look for in the wrong group, each with the one that does it."""
_OFTEN_LEFT_OUT = ("cluster", "kv")
"""Groups whose commands people also type without the name of the group, such as ``zraft start``."""
_ALIKE_ABOVE = 0.8
"""The share of matching letters above which a word with several mistakes is still a typo."""
JOB_USAGE = "[-- CMD ARG...]"
"""Ends the usage line of a command that takes a job only after ``--``."""
NOT_NAN = "must be a number, not nan"
_WORDINGS = (
    (r"(?i)[-+]?nan is not in the range .*", NOT_NAN),
    (r"is not a valid float( range)?$", "is not a number"),
    (r"is not a valid int(eger)?( range)?$", "is not a whole number"),
    (r"\.0 is not in the range", " is not in the range"),
    (r"^Got unexpected extra arguments? ", "Got unexpected extra argument(s) "),
)
"""Patterns for the messages of different versions of typer, each with the text that zraft prints instead."""


def _unknown_command(context: Any, arguments: Sequence[str]) -> ConfigError:
    """Return the error for a command that does not exist in the group of `context`."""
    path = context.command_path
    group = context.command
    # The path is "zraft" and the names of the groups, so the unknown word is the next one after those names.
    word = [each for each in arguments if each != "--"][len(path.split()) - 1]
    if meant := _ELSEWHERE.get(f"{path} {word}"):
        return ConfigError(f"No such command {word!r}; did you mean: {meant}; see {path} --help")
    known = group.list_commands(context)
    subcommands = {
        name: group.get_command(context, name).list_commands(context) for name in _OFTEN_LEFT_OUT if name in known
    }
    options = [name for each in group.get_params(context) for name in each.opts if name.startswith("--")]
    # The user may also have meant an option, as in `zraft version`. This maps each bare word to its real spelling.
    spellings = {name.removeprefix("--"): name for name in options} | {name: name for name in known}
    found = _similar(word, list(spellings), subcommands)
    hint = f"; did you mean: {path} {spellings.get(found, found)}" if found else ""
    return ConfigError(f"No such command {word!r}{hint}; see {path} --help")


def _similar(word: str, known: Sequence[str], inner: Mapping[str, Sequence[str]]) -> str | None:
    """Return the command that the unknown `word` probably means; None if there is none.

    `known` are the valid words at this place, and `inner` has the subcommands of the groups that are often left out. A
    synonym is tried first, then a unique prefix, then a typo.
    """
    if _STATUS_SYNONYMS.get(word) in known:
        return _STATUS_SYNONYMS[word]
    for verb in (word, *_SYNONYMS.get(word, ())):
        for group, commands in inner.items():
            if verb in commands:
                return f"{group} {verb}"
        if verb in known:
            return verb
    completions = [verb for verb in known if verb.startswith(word)]
    if len(completions) == 1:
        return completions[0]
    # A typo in a command whose group is also missing is a long guess, so the first letter must be right.
    verbs = [verb for commands in inner.values() for verb in commands if verb[0] == word[:1]]
    close = _closest(word, [verb for verb in (*known, *verbs) if _is_typo(word, verb)])
    if close is None or close in known:
        return close
    return next(f"{group} {close}" for group, commands in inner.items() if close in commands)


def _hook_flag(context: Any, option: str) -> str:
    """Return the hint for a flag such as ``--leader-hook``, whose real name ends in ``-script``; else an empty text."""
    real = re.sub(r"-hook$", "-script", option)
    is_known = any(real in parameter.opts for parameter in context.command.params)
    return f"did you mean {real}" if real != option and is_known else ""


def _similar_option(option: str, known: Iterable[str]) -> str | None:
    """Return the option of which `option` is a part or a typo; None if there is none."""
    word = option.lstrip("-")
    return _closest(option, [each for each in known if word in each or _is_typo(word, each.lstrip("-"))])


def _closest(word: str, names: Sequence[str]) -> str | None:
    return next(iter(difflib.get_close_matches(word, names, n=1, cutoff=0)), None)


def _is_typo(word: str, name: str) -> bool:
    """Return whether `word` is `name` with one letter missing, added, wrong or swapped, or else is very much alike."""
    if word == f"un{name}":  # The user wants the opposite.
        return False
    prefix_length = len(common_prefix(word, name))
    word_rest = word[prefix_length:]
    name_rest = name[prefix_length:]
    has_extra_letter = name_rest == word_rest[1:]
    has_swapped_letters = name_rest == word_rest[:2][::-1] + word_rest[2:]
    lacks_letter = name_rest[1:] == word_rest
    has_wrong_letter = name_rest[1:] == word_rest[1:]
    is_one_letter_off = has_extra_letter or has_swapped_letters or lacks_letter or has_wrong_letter
    return is_one_letter_off or difflib.SequenceMatcher(None, word, name).ratio() > _ALIKE_ABOVE


def usage_error(error: Any, arguments: Sequence[str]) -> ConfigError:
    """Return the error for what typer has raised about `arguments`, the words after ``zraft``."""
    context = getattr(error, "ctx", None)
    where = "zraft" if context is None else context.command_path
    option = str(getattr(error, "option_name", ""))
    text = " ".join(_message(error).split()).rstrip(".")
    if text.startswith("No such command"):
        return _unknown_command(context, arguments)
    if context is not None and type(error).__name__ == "NoSuchOption":
        text = f"No such option: {option}"
        hint = _hook_flag(context, option) or _moved_option(context, arguments) or _as_value(context, option, arguments)
        if not hint and (similar := _similar_option(option, error.possibilities or ())):
            hint = f"did you mean {similar}"
        if hint:
            text += f"; {hint}"
    for pattern, replacement in _WORDINGS:
        text = re.sub(pattern, replacement, text)
    if context is not None and (hint := _forgotten_dashes(context, arguments)):
        text += f"; {hint}"
    return ConfigError(f"{text}; see {where} --help")


def _message(error: Any) -> str:
    """Return typer's message. Since 0.29 pydantic checks the values, and its texts name neither value nor range."""
    text = str(error.format_message())
    if not hasattr(error.__cause__, "errors"):
        return text
    found = error.__cause__.errors()[0]
    is_whole = error.__cause__.title.endswith("int")
    match found["type"]:
        case "int_parsing" | "float_parsing" | "string_unicode":
            why = f"{found['input']!r} is not a {'whole number' if is_whole else 'number'}"
        case "greater_than_equal" | "less_than_equal":
            why = f"{found['input']} is not in the range {range_text(error.param.min, error.param.max)}"
        case _:
            why = error.message.removeprefix("Value error, ")
    return text.replace(error.message, why)


def range_text(lowest: float | None, highest: float | None) -> str:
    """Return limits as typer writes them."""
    if lowest is None:
        return f"x<={highest}"
    return f"x>={lowest}" if highest is None else f"{lowest}<=x<={highest}"


def _moved_option(context: Any, arguments: Sequence[str]) -> str:
    """Return the advice for an option before the command to which it belongs; empty if there is no command after it."""
    if not hasattr(context.command, "list_commands"):
        return ""
    path = context.command_path.split()[1:]
    before = arguments[: len(path)]
    rest = arguments[len(path) :]
    commands = context.command.list_commands(context)
    # The aliases within this group count as its commands.
    commands = [*commands, *(alias.split()[-1] for alias in ALIASES if alias.split()[:-1] == path)]
    command_at = next((number for number, word in enumerate(rest) if word in commands), None)
    if command_at is None:
        return ""
    options_end = rest.index("--") if "--" in rest else len(rest)
    reordered = [*before, *rest[command_at:options_end], *rest[:command_at], *rest[options_end:]]
    return f"options go after the command: {_typed(reordered)}"


def _as_value(context: Any, option: str, arguments: Sequence[str]) -> str:
    """Return advice for a value that begins with a dash, such as -1; empty if `option` cannot be a value."""
    depth = len(context.command_path.split()) - 1
    before = arguments[:depth]
    words = list(arguments[depth:])
    # Only a word with a single dash can be a value.
    at = next((number for number, word in enumerate(words) if word.startswith(option) and option[1:2] != "-"), None)
    usage = context.command.collect_usage_pieces(context)
    if at is None or "--" in words or JOB_USAGE in usage or hasattr(context.command, "list_commands"):
        return ""
    if any("CMD" in piece for piece in usage):  # After --, the option itself could be run.
        return "if it belongs to your command, put -- before that command"
    # Try -- directly before the value, and then the value at the end of the line, after --.
    for tried in ([*words[:at], "--", *words[at:]], [*words[:at], *words[at + 1 :], "--", words[at]]):
        if _is_complete(context, tried):
            return f"-- goes before a value with a dash: {_typed([*before, *tried])}"
    return ""


def _forgotten_dashes(context: Any, arguments: Sequence[str]) -> str:
    """Return advice for a job without ``--``; empty if no word is left over that could begin one."""
    command = context.command
    if "--" in arguments or JOB_USAGE not in command.collect_usage_pieces(context):
        return ""
    job = _left_over(context, list(arguments[len(context.command_path.split()) - 1 :]))
    if not job:
        return ""
    options = {name for each in command.params for name in each.opts if name.startswith("-")}
    # The corrected line is suggested only if it is certain: no word of the job is also an option of zraft, the first
    # word cannot be an argument such as the token of `zraft join`, and it names a program.
    is_ambiguous = any(word.partition("=")[0] in options for word in job)
    may_have_token = any(each.param_type_name == "argument" for each in command.params)
    if is_ambiguous or may_have_token or not which(job[0]):
        return "a job goes last, after --, as in: -- python3 job.py"
    return f"a job goes after --: {_typed([*arguments[: -len(job)], '--', *job])}"


def _left_over(context: Any, words: list[str]) -> list[str]:
    """Return the words from the first one that is neither an option, nor its value, nor an argument."""
    for at, word in enumerate(words):
        if (
            not word.startswith("-")
            and _is_complete(context, words[:at])
            and not _is_complete(context, words[: at + 1])
        ):
            return words[at:]
    return []


def _is_complete(context: Any, words: list[str]) -> bool:
    """Return whether a command accepts these words; it is not run."""
    try:
        context.command.make_context(context.info_name, [*words], parent=context.parent, help_option_names=[])
    except Exception as error:
        if not hasattr(error, "format_message"):  # Only typer's usage errors have it.
            raise
        return False
    return True


def _typed(words: Iterable[str]) -> str:
    """Return the whole command line with these words, quoted for a shell."""
    return f"zraft {shlex.join(words)}"
