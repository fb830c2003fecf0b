"""The syntax of files with variables. For quoted values, the shell is the model: systemd follows it there."""

import subprocess
from itertools import product

import pytest

from zraft.config.env_file import variables
from zraft.errors import ConfigError

KEY = "-----BEGIN KEY-----\n# kept \n\n  Zm9v=\n-----END KEY-----\n"


@pytest.mark.parametrize(
    ("written", "value"),
    [
        (r'"^\d+\.log"', r"^\d+\.log"),
        (r'"CORP\svc"', r"CORP\svc"),
        (r"pa\ss=$1!", r"pa\ss=$1!"),
        (r'"say #\"hi\""#gone', 'say #"hi"'),
        (r'"\n\r\t\\n"', "\n\r\t\\n"),
        ("C:\\", "C:\\"),
        ('"${Z}"', "${Z}"),
        (" #fff", "#fff"),
        ("it's; so \t# gone", "it's; so"),
        ("", ""),
        (f'"{KEY}"', KEY),
        (f" '{KEY}' # gone", KEY),
        ('"one \\\nline"', "one line"),
    ],
)
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
def test_value_is_read_without_harm_to_the_next(written: str, value: str, line_end: str) -> None:
    text = f"; it's a comment\nA={written}\nZ='z'".replace("\n", line_end)
    assert variables(text, "f") == {"A": value, "Z": "z"}


@pytest.mark.parametrize("line", ['A= "x', "A=\t'x", 'A= "x" y', "A= # note", "A= #"])
def test_open_quote_and_doubtful_comment_are_refused(line: str) -> None:
    with pytest.raises(ConfigError, match='f:2: .*KEY=""' if "#" in line else "f:2: not KEY=VALUE"):
        variables(f"Z=1\n{line}", "f")


def test_mistake_after_a_value_of_several_lines_has_its_line() -> None:
    with pytest.raises(ConfigError) as raised:
        variables('A="1\n2"\n\nB="open\nC="3"\n', "f")
    assert [each.split()[0] for each in raised.value.mistakes] == ["f:4:"]


@pytest.mark.processes
def test_quoted_values_are_those_of_the_shell() -> None:
    plain = ["a", " ", "\n", "#", "B=", "\f", "\\\\", '\\"', "\\$", "\\`", "\\d", "\\ ", "\\\n"]
    kinds = (('"', [*plain, "'", "\\'"]), ("'", [*plain, '"', "\\", "\\n", "$a"]))
    written = [quote + "".join(each) + quote for quote, parts in kinds for each in product(parts, repeat=3)]
    text = "".join(f"V{number}={each}\n" for number, each in enumerate(written))
    printing = "".join(f"printf '%s|' \"$V{number}\"\n" for number in range(len(written)))
    printed = subprocess.check_output(["/bin/sh"], input=text + printing, text=True)
    assert [*variables(text, "f").values(), ""] == printed.split("|")
