"""Every option that takes seconds also takes a time with a unit."""

import pytest
import typer

from tests.cli.transcript import all_commands
from zraft.cli import commands
from zraft.cli.common import durations
from zraft.job.flags import parse_flags

WHOLE = {"zraft lease grant ttl", "zraft token create ttl"}


def parsed(command, parameter, text):
    words = [text] if parameter.param_type_name == "argument" else [parameter.opts[0], text]
    return command.make_context("zraft", words, resilient_parsing=True).params.get(parameter.name)


def test_all_seconds_take_units_and_plain_numbers():
    """Users expect both forms of each option: can1357/oh-my-pi#5041, lance0/xfr#61."""
    seen = set()
    for path, command in all_commands(typer.main.get_command(commands.app), "zraft"):
        for each in command.params:
            if each.metavar == "SECONDS":
                name = f"{path} {each.name}"
                seen.add(name)
                found = [parsed(command, each, text) for text in ("7", "2000ms", "10s", "5m")]
                if each.name == "stop_grace":  # It also takes the word none, so it is converted with the job's flags.
                    found = [parse_flags(None, None, None, None, stop_grace=text).stop_grace_s for text in found]
                assert found == [7, 2, 10, 300], name
                assert {type(value) for value in found} == {int if name in WHOLE else float}, name
    assert seen > WHOLE


def test_no_option_takes_seconds_under_another_name():
    fractions = {
        each.opts[0]
        for _, command in all_commands(typer.main.get_command(commands.app), "zraft")
        for each in command.params
        if each.param_type_name == "option" and each.metavar != "SECONDS" and not each.is_flag
        if parsed(command, each, "1.5") == 1.5
    }
    assert fractions == {"--speed"}


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("500ms", 0.5), (".5s", 0.5), ("1h", 3600), ("1.1h", 3960), ("1m5ms", 60.005), ("1d", 86400), ("1e3", 1000)],
)
def test_limits_are_in_seconds_and_inclusive(text, seconds):
    assert durations.seconds(least=seconds, most=seconds)(text) == seconds
    for limit in ({"least": seconds + 0.001}, {"most": seconds - 0.001}):
        with pytest.raises(typer.BadParameter, match="is not in the range"):
            durations.seconds(**limit)(text)


@pytest.mark.parametrize("text", ["", "s", "5x", "5M", "1h30", "-5s", "1,5s", "1.2.3s", "nan"])
def test_what_is_no_time_is_refused(text):
    with pytest.raises(typer.BadParameter, match="a number"):
        durations.seconds()(text)


@pytest.mark.parametrize("text", ["1500ms", "1.5", "inf"])
def test_whole_seconds_are_not_rounded(text):
    with pytest.raises(typer.BadParameter, match="not a whole number of seconds"):
        durations.whole_seconds()(text)


def test_help_names_the_units_and_no_huge_limit(capsys):
    for path, _ in all_commands(typer.main.get_command(commands.app), "zraft"):
        commands.run([*path.split()[1:], "--help"])
        text = capsys.readouterr().out
        assert "92233720" not in text, path
        assert ("SECONDS  " in text) <= ("500ms" in text), path
