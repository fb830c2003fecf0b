"""The help of all commands, and what a mistyped command line is answered with."""

import importlib
import pkgutil
import re
from collections.abc import Callable
from pathlib import Path

import pytest
import typer.main

from tests.cli.transcript import all_commands, answer
from tests.cli.whole_command import run
from tests.support.manual import PAGE_OF
from zraft import cli
from zraft.cli import commands
from zraft.errors import ConfigError, ZraftError

SUMMARY_MAX = 55
Says = Callable[[str], str]


@pytest.fixture
def says(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Says:
    """Return what a command line is refused with, where there is no cluster."""
    monkeypatch.chdir(tmp_path)
    for name in ("ZRAFT_CONFIG", "ZRAFT_DIR"):
        monkeypatch.delenv(name, raising=False)

    def said(line: str) -> str:
        with pytest.raises(ZraftError) as raised:
            commands.run(line.split())
        assert isinstance(raised.value, ConfigError), raised.value
        assert "\n" not in str(raised.value)
        return str(raised.value)

    return said


def test_summaries_fit_without_being_cut() -> None:
    found = {
        path: each.get_short_help_str(999) for path, each in all_commands(typer.main.get_command(commands.app), "")
    }
    found |= {name: summary for section in commands.SECTIONS.values() for name, summary in section.items()}
    found.pop(" monitor")  # `zraft --help` has a line of its own for it.
    assert {path: text for path, text in found.items() if len(text) > SUMMARY_MAX or not text} == {}


def test_every_command_with_a_configuration_accepts_a_directory() -> None:
    for path, command in all_commands(typer.main.get_command(commands.app), ""):
        options = {name for each in command.params for name in each.opts}
        assert "--config" not in options or "--dir" in options, path


def test_help_lists_every_command_in_one_section() -> None:
    found = [each.name for each in pkgutil.iter_modules(cli.__path__)]
    with_app = [name for name in found if hasattr(importlib.import_module(f"zraft.cli.{name}"), "app")]
    assert sorted([*commands.NAMES, "commands"]) == with_app


def test_help_prints_the_documented_configuration(capsys: pytest.CaptureFixture[str]) -> None:
    commands.run(["help", "configuration"])
    assert (
        capsys.readouterr().out == (Path(__file__).parents[2] / "zraft/docs/reference/configuration.yaml").read_text()
    )


def test_help_begins_with_examples(capsys: pytest.CaptureFixture[str]) -> None:
    commands.run(["--help"])
    head, _, rest = capsys.readouterr().out.partition("Options:")
    examples = [line.split()[1] for line in head.splitlines() if line.startswith("    zraft ")]
    assert examples == ["cluster", "monitor", "job", "help"]
    assert "Exit codes: 0 done" in rest


def test_help_shows_sections(capsys: pytest.CaptureFixture[str]) -> None:
    commands.run(["--help"])
    lines = capsys.readouterr().out.splitlines()
    assert [line for line in lines if line.endswith(":") and line != "Options:"] == [f"{t}:" for t in commands.SECTIONS]
    assert not any(line.endswith("...") for line in lines[2:])


def test_first_screen_has_the_main_commands_and_the_demos_come_last(capsys: pytest.CaptureFixture[str]) -> None:
    commands.run(["--help"])
    first_screen = capsys.readouterr().out.splitlines()[:24]
    first_words = {line.split()[0] for line in first_screen if line}
    assert {"cluster", "status", "monitor", "job", "hooks", "kv"} <= first_words
    assert commands.NAMES[-2:] == ["catalog", "escort"]


@pytest.mark.parametrize(
    ("command", "headings"),
    [
        (
            "cluster up",
            ["Cluster", "Startup and output", "Job and hooks", "Health checks", "Job shutdown", "Lost hosts"],
        ),
        ("job set", ["Job and hooks", "Health checks", "Job shutdown", "Lost hosts", "Rollout"]),
    ],
)
def test_long_lists_of_options_have_headings(command: str, headings: list[str]) -> None:
    text = answer(f"{command} --help")
    assert re.findall(r"^(\w[\w ]+):$", text, re.MULTILINE) == [*headings, "Other options"]
    parameters = dict(all_commands(typer.main.get_command(commands.app), ""))[f" {command}"].params
    declared = [each.opts[0] for each in parameters if not each.hidden]
    listed = re.findall(r"^  (?:-\w, )?(--[\w-]+)(?: \S+)?(?:  |$)", text, re.MULTILINE)
    assert sorted(listed) == sorted([*declared, "--help"])


def test_examples_keep_their_lines() -> None:
    assert "\n  Examples:\n    zraft cluster up --nodes 5\n    zraft cluster up --detach" in answer("cluster up --help")


@pytest.mark.parametrize("words", ["log level", "config file", "cluster size", "node failure", "leader election"])
def test_help_searches_for_words_that_only_begin_with_a_command(words: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert commands.run(["help", *words.split()]) == 0
    assert capsys.readouterr().out.startswith(f"Sections on {words!r}, best first:\n  zraft help ")


@pytest.mark.parametrize(
    ("words", "command"),
    [("log", "log"), ("log show", "log show"), ("catalog topic list", "catalog topic list"), ("up", "cluster up")],
)
def test_help_prints_the_help_of_a_command(words: str, command: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert commands.run(["help", *words.split()]) == 0
    assert capsys.readouterr().out.startswith(f"Usage: zraft {command} [OPTIONS]")


def test_help_hooks_prints_the_page_and_not_the_command(capsys: pytest.CaptureFixture[str]) -> None:
    assert commands.run(["help", "hooks"]) == 0
    assert capsys.readouterr().out == PAGE_OF["hooks"].read_text()


@pytest.mark.parametrize(("command", "page"), [("hooks history", "hooks"), ("job", "run-a-job")])
def test_help_of_a_command_names_its_page(command: str, page: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert commands.run(["help", *command.split()]) == 0
    text = capsys.readouterr().out
    assert text.startswith(f"Usage: zraft {command} ")
    assert text.endswith(f"run: zraft help {page}\n")
    assert page in PAGE_OF


@pytest.mark.parametrize("line", ["", "kv", "kv get", "status", "cluster up", "snapshot restore", "catalog topic list"])
def test_short_help_option_works_everywhere(line: str, capsys: pytest.CaptureFixture[str]) -> None:
    commands.run([*line.split(), "-h"])
    assert f"Usage: {' '.join(['zraft', *line.split()])}" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("stauts", "zraft status"),
        ("verison", "zraft --version"),
        ("kv help", "zraft kv --help"),
        ("monitoring", "zraft monitor"),
        ("isloate n1", "zraft cluster isolate"),
        ("kv pit a b", "zraft kv put"),
        ("stop n1", "zraft cluster stop"),
        ("start", "zraft cluster start"),
        ("get a", "zraft kv get"),
        ("ls", "zraft kv list"),
        ("set a b", "zraft kv put"),
        ("kv set a b", "zraft kv put"),
        ("kv rm a", "zraft kv delete"),
        ("kv gte a", "zraft kv get"),
        ("cluster unpause n1", "zraft cluster resume"),
        ("hooks unpause", "zraft hooks resume"),
        ("cluster unisolate n1", "zraft cluster heal"),
        ("cluster scale 5", "zraft cluster add"),
        ("cluster ps", "zraft cluster status"),
        ("cluster stat", "zraft cluster status"),
        ("history", "zraft leaders"),
        ("job move n2", "zraft leader --transfer NODE"),
        ("job pause", "zraft hooks pause"),
        ("job resume", "zraft hooks resume"),
        ("job drain n2", "zraft member drain NODE"),
        ("job check --json", "zraft hooks check"),
        ("hooks list", "zraft hooks history"),
        ("cluster pratition", "zraft cluster partition"),
        ("member rm n1", "zraft member remove"),
        ("catalog topic ls", "zraft catalog topic list"),
    ],
)
def test_mistyped_command_names_the_right_one(says: Says, typed: str, meant: str) -> None:
    assert f"; did you mean: {meant}; see zraft" in says(typed)


def test_unknown_command_without_similar_one_names_help(says: Says) -> None:
    assert says("xyzzy") == "No such command 'xyzzy'; see zraft --help"


@pytest.mark.parametrize(
    "typed", ["demo", "move", "fill", "restore", "cluster demo", "catalog topic unregister", "cluster up --force"]
)
def test_other_word_gets_no_guess(says: Says, typed: str) -> None:
    assert "did you mean" not in says(typed)


@pytest.mark.parametrize(
    ("typed", "right"),
    [
        ("--json status", "options go after the command: zraft status --json"),
        ("--config f kv get a", "options go after the command: zraft kv get a --config f"),
        ("kv --json get a", "options go after the command: zraft kv get a --json"),
        ("--json fence a 1 -- ls", "options go after the command: zraft fence a 1 --json -- ls"),
        ("kv put a -5", "-- goes before a value with a dash: zraft kv put a -- -5"),
        ("kv put a -5.5 --json", "-- goes before a value with a dash: zraft kv put a --json -- -5.5"),
        ("kv get -x", "-- goes before a value with a dash: zraft kv get -- -x"),
        ("kv get a --nod n1", "did you mean --node"),
        ("kv get a --jsno", "did you mean --json"),
        ("cluster up --script x", "did you mean --leader-script"),
        ("job set --leader-hook x", "did you mean --leader-script"),
        ("cluster up --follower-hook=x", "did you mean --follower-script"),
        ("kv get a -j", "No such option: -j; see zraft kv get --help"),
    ],
)
def test_misplaced_option_is_shown_in_its_place(says: Says, typed: str, right: str) -> None:
    assert right in says(typed)


def test_text_in_place_of_a_number_is_named(says: Says) -> None:
    assert says("kv get a --timeout abc").startswith("Invalid value for '--timeout': 'abc' is not a number of")
    assert says("status n1 --log x").startswith("Invalid value for '--log': 'x' is not a whole number; see")


def test_number_out_of_range_is_named_with_the_range(says: Says) -> None:
    assert "'--timeout': 0 is not in the range x>=0.001 (seconds); see" in says("kv get a --timeout 0")
    assert ": 256 is not in the range 0<=x<=255; see" in says("lock -E 256 a true")


@pytest.mark.parametrize(
    ("command", "arguments"),
    [("kv increment", "KEY [N]"), ("lock", "NAME [-- CMD]"), ("fence", "NAME TOKEN -- CMD")],
)
def test_usage_has_brackets_only_around_optional_arguments(command: str, arguments: str) -> None:
    assert f"\nUsage: zraft {command} [OPTIONS] {arguments}\n" in answer(f"{command} --help")


def test_every_argument_has_a_name_for_the_help() -> None:
    for path, command in all_commands(typer.main.get_command(commands.app), ""):
        assert all(each.metavar for each in command.params if each.param_type_name == "argument"), path


def test_directory_names_the_cluster_in_it(says: Says) -> None:
    """It is refused with the command that starts a cluster there."""
    missing = "b: no cluster here; start one with: zraft cluster up --dir b"
    for line in (
        "kv get a",
        "status",
        "leader",
        "leaders",
        "member list",
        "hooks check",
        "catalog fetch",
        "log show n1",
    ):
        assert says(f"{line} --dir b") == missing
        assert says(f"{line} --dir b --config c") == "--dir and --config name two clusters; give one of them"


@pytest.mark.processes
def test_directory_is_where_the_configuration_is_read(tmp_path: Path) -> None:
    nodes = "[{id: n1, peer: 'ipc://p', client: 'ipc://c', events: 'ipc://e'}]"
    (tmp_path / "b").mkdir()
    (tmp_path / "b" / "cluster.yaml").write_text(f"nodes: {nodes}\n")
    done = run("status", "--dir", "b", cwd=tmp_path)
    assert (done.returncode, "(b/cluster.yaml)" in done.stderr or str(tmp_path / "b") in done.stderr) == (3, True)
    both = "zraft: --dir and --config name two clusters; give one of them\n"
    assert run("status", "--dir", "b", "--config", "c", cwd=tmp_path).stderr == both
    assert run("node", "run", "--id", "n1", "--dir", "b", "--config", "c", cwd=tmp_path).stderr == both
    done = run("node", "run", "--id", "n7", "--dir", "b", cwd=tmp_path)
    assert done.stderr == "zraft: b/cluster.yaml: there is no node 'n7' in it; its nodes are n1\n"
