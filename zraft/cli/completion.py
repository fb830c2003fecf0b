"""``zraft completion``: prints a script that completes commands, options and node names in a shell.

The script contains all of them, so that Tab does not start Python.

`_places` collects all commands with the words that can follow them. It also fills `values`, which says for each option
what *kind* of value it takes: ``node``, ``file``, ``directory`` or ``text``. One function for each shell then writes
both as tables, followed by a shell function. That function finds the command typed so far, in its variable ``at``, and
offers the words of that command, or values of the expected kind.
"""

import shlex
from collections.abc import Iterator
from typing import Annotated, Any, NamedTuple

import typer

from zraft.cli import commands
from zraft.cli.common.aliases import ALIASES
from zraft.errors import ConfigError

app = typer.Typer(add_completion=False)

_FIND_NODES = r"""sed -n 's/^ *- *{\{0,1\} *"\{0,1\}id"\{0,1\} *: *"\{0,1\}\([A-Za-z0-9._-]*\).*/\1/p' """
"""A sed command that prints the value of each ``- id:`` in a configuration file."""
_NODES = _FIND_NODES + '"${ZRAFT_CONFIG:-${ZRAFT_DIR:-.zraft}/cluster.yaml}" 2>/dev/null'
"""Prints the names of the nodes of the cluster, in bash and zsh."""
_FISH_END = (
    """function __zraft_complete
  set -l at zraft
  set -l typed (commandline -opc)
  for word in $typed[2..-1]
    if not string match -q -- '-*' $word; and __zraft_words $at $word >/dev/null
      set at $at $word
    end
  end
  set -l kind (__zraft_kind $typed[-1])
  set -l current (commandline -ct)
  set -l option (string match -r -- '^--[^=]+=' "$current")
  if set -q option[1]
    set kind (__zraft_kind (string trim -r -c = -- $option))
    set current (string replace -- $option '' $current)
  end
  if test -z "$kind"
    if string match -q -- '-*' (commandline -ct)
      __zraft_words $at
    else
      __zraft_words $at | string match -v -- '-*'
    end
    set kind (__zraft_kind $at)
  end
  set -l found
  switch "$kind"
    case node
      set -l file .zraft/cluster.yaml
      set -q ZRAFT_DIR; and set file $ZRAFT_DIR/cluster.yaml
      set -q ZRAFT_CONFIG; and set file $ZRAFT_CONFIG
      set found ("""
    + _FIND_NODES
    + """$file 2>/dev/null)
    case file
      set found (__fish_complete_path "$current")
    case directory
      set found (__fish_complete_directories "$current")
  end
  string join -- \\n "$option"$found
end
complete -c zraft -f -a '(__zraft_complete)'
"""
)
"""Completes with what `__zraft_words` and `__zraft_kind` say."""
_KINDS = (("NODE", "node"), ("FILE", "file"), ("PROGRAM", "file"), ("DIR", "directory"))
"""What a value is, by a word in its placeholder."""


class _Word(NamedTuple):
    """A command or an option that can be typed at some place."""

    text: str
    summary: str


class _Place(NamedTuple):
    """A command, such as ``zraft kv get``, and what can follow it."""

    path: str
    words: list[_Word]
    argument: str
    """What its arguments are: ``node``, ``file``, ``directory``, or empty."""


@app.command()
def completion(shell: Annotated[str, typer.Argument(metavar="SHELL", help="bash, zsh or fish.")]) -> None:
    """Print a script that completes commands with Tab.

    To use it in this shell: eval "$(zraft completion bash)", or zsh; in fish: zraft completion fish | source.

    To keep it, write it to a file that your shell loads when it needs it:

    bash: ~/.local/share/bash-completion/completions/zraft

    zsh: _zraft in a directory of $fpath

    fish: ~/.config/fish/completions/zraft.fish
    """
    if shell not in _SCRIPTS:
        raise ConfigError(f"SHELL: must be one of {', '.join(_SCRIPTS)}, not {shell!r}")
    values: dict[str, str] = {}
    places = list(_places(typer.main.get_command(commands.app), "zraft", values))
    # An alias is completed like the command for which it stands.
    places += [
        place._replace(path=f"zraft {alias}")
        for alias, command in ALIASES.items()
        for place in places
        if place.path == f"zraft {command}"
    ]
    print(_SCRIPTS[shell](places, values), end="")


def _places(command: Any, path: str, values: dict[str, str]) -> Iterator[_Place]:
    """Yield the command and all its subcommands; add to `values` which kind of value each option takes."""
    names = command.list_commands(None) if hasattr(command, "list_commands") else []
    inner = {name: command.get_command(None, name) for name in names}
    words = [_Word(name, each.get_short_help_str(99)) for name, each in inner.items()]
    argument = ""
    for each in command.params:
        kind = next((kind for word, kind in _KINDS if word in str(each.metavar)), "")
        if each.param_type_name == "argument":
            argument = argument or kind
        elif not each.hidden:
            spellings = (*each.opts, *each.secondary_opts)
            long_names = [name for name in spellings if name.startswith("--")]
            words += [_Word(name, " ".join((each.help or "").split())) for name in long_names]
            if not each.is_flag:
                values |= dict.fromkeys(spellings, kind or "text")
    yield _Place(path, [*words, _Word("--help", "Show the help.")], argument)
    for name, each in inner.items():
        yield from _places(each, f"{path} {name}", values)


def _bash(places: list[_Place], values: dict[str, str]) -> str:
    words = "\n".join(f"  [{_quote(each.path)}]={_quote(' '.join(w.text for w in each.words))}" for each in places)
    return f"""# Completes zraft in bash; made by: zraft completion bash
declare -gA _zraft_words=(
{words}
)
declare -gA _zraft_arguments=({_map({each.path: each.argument for each in places if each.argument})})
declare -gA _zraft_values=({_map(values)})

_zraft() {{
  local current=${{COMP_WORDS[COMP_CWORD]}} before=${{COMP_WORDS[COMP_CWORD-1]}} at=zraft kind word
  local -a found=()
  # Bash splits --config=FILE into three words.
  if [[ $current == = ]]; then current=; elif [[ $before == = ]]; then before=${{COMP_WORDS[COMP_CWORD-2]}}; fi
  for word in "${{COMP_WORDS[@]:1:COMP_CWORD-1}}"; do
    [[ $word != -* && -n ${{_zraft_words["$at $word"]}} ]] && at="$at $word"
  done
  COMPREPLY=()
  kind=${{_zraft_values["${{before:-none}}"]}}
  if [[ -z $kind ]]; then
    kind=${{_zraft_arguments[$at]}}
    for word in ${{_zraft_words[$at]}}; do
      [[ $word == "$current"* && ($word != -* || $current == -*) ]] && COMPREPLY+=("$word")
    done
  fi
  [[ $current == -* ]] && return
  case $kind in
    node) mapfile -t found < <(compgen -W "$({_NODES})" -- "$current") ;;
    file) mapfile -t found < <(compgen -f -- "$current") ;;
    directory) mapfile -t found < <(compgen -d -- "$current") ;;
  esac
  COMPREPLY+=("${{found[@]}}")
}}
complete -o filenames -F _zraft zraft
"""


def _zsh(places: list[_Place], values: dict[str, str]) -> str:
    words = "\n".join(f"  {_quote(each.path)} {_quote(_described(each.words))}" for each in places)
    return f"""#compdef zraft
# Completes zraft in zsh; made by: zraft completion zsh
typeset -gA _zraft_words=(
{words}
)
typeset -gA _zraft_arguments=({_pairs({each.path: each.argument for each in places if each.argument})})
typeset -gA _zraft_values=({_pairs(values)})

_zraft() {{
  local at=zraft kind word
  local -a found
  for word in "${{(@)words[2,CURRENT-1]}}"; do
    [[ $word != -* && -n ${{_zraft_words[$at $word]}} ]] && at="$at $word"
  done
  kind=${{_zraft_values[${{words[CURRENT-1]}}]}}
  compset -P 1 '--*=' && kind=${{_zraft_values[${{words[CURRENT]%%=*}}]:-text}}
  if [[ -z $kind ]]; then
    kind=${{_zraft_arguments[$at]}}
    found=("${{(@f)_zraft_words[$at]}}")
    [[ ${{words[CURRENT]}} == -* ]] || found=("${{(@)found:#--*}}")
    (( $#found )) && _describe zraft found
  fi
  case $kind in
    node) compadd -- $({_NODES}) ;;
    file) _files ;;
    directory) _files -/ ;;
  esac
}}
if [[ ${{funcstack[1]}} == _zraft ]]; then _zraft "$@"; else compdef _zraft zraft; fi
"""


def _fish(places: list[_Place], values: dict[str, str]) -> str:
    cases = "\n".join(
        f"    case {_fish_quote(each.path)}\n"
        f"      printf '%s\\t%s\\n' {' '.join(_fish_quote(text) for word in each.words for text in word)}"
        for each in places
    )
    kinds = values | {each.path: each.argument for each in places if each.argument}
    return f"""# Completes zraft in fish; made by: zraft completion fish
function __zraft_words
  switch "$argv"
{cases}
    case '*'
      return 1
  end
end

function __zraft_kind
  switch "$argv"
{_fish_cases(kinds)}
  end
end

{_FISH_END}"""


def _fish_cases(kinds: dict[str, str]) -> str:
    found: dict[str, list[str]] = {}
    for name, kind in kinds.items():
        found.setdefault(kind, []).append(_fish_quote(name))
    return "\n".join(f"    case {' '.join(names)}\n      echo {kind}" for kind, names in found.items())


def _described(words: list[_Word]) -> str:
    """Return the lines that `_describe` of zsh reads: word, colon, summary."""
    return "\n".join(f"{each.text}:{each.summary}" for each in words)


def _map(values: dict[str, str]) -> str:
    """Return the items of an associative array of bash."""
    return " ".join(f"[{_quote(name)}]={_quote(value)}" for name, value in values.items())


def _pairs(values: dict[str, str]) -> str:
    """Return the items of an associative array of zsh."""
    return " ".join(f"{_quote(name)} {_quote(value)}" for name, value in values.items())


def _quote(text: str) -> str:
    return shlex.quote(text)


def _fish_quote(text: str) -> str:
    return "'" + text.replace("\\", "\\\\").replace("'", "\\'") + "'"


_SCRIPTS = {"bash": _bash, "zsh": _zsh, "fish": _fish}
