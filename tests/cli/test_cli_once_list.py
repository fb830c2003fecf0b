"""What ``zraft once --list`` prints, and which lines ``zraft once`` refuses."""

import json
import sys

import pytest

from zraft.cli import once, once_list
from zraft.cli.common.usage import command_of
from zraft.client.patterns.attempt_list import AttemptResult, LastAttempt
from zraft.errors import ConfigError

NIGHT_MS = 1_799_200_800_000
ATTEMPTS = [
    LastAttempt(b"a/1", AttemptResult.SUCCEEDED, "web1", 7, NIGHT_MS, NIGHT_MS + 240_000, 0, "", 1, is_done=True),
    LastAttempt(b"a/2", AttemptResult.FAILED, "web3", 7, NIGHT_MS, NIGHT_MS + 12_000, 37, "", 3),
    LastAttempt(b"b\n\xff", AttemptResult.FAILED, "web\x1b", 7, NIGHT_MS, NIGHT_MS, None, "KeyError", 1),
    LastAttempt(b"c", AttemptResult.RUNNING, "web1", 7, NIGHT_MS),
    LastAttempt(b"d", AttemptResult.INTERRUPTED, "web1", 7, NIGHT_MS, attempts=2),
    LastAttempt(b"e", AttemptResult.SUCCEEDED, "web1", 7, None, NIGHT_MS, 0, is_done=True),
    LastAttempt(b"f", AttemptResult.SUCCEEDED, "web1", 7, NIGHT_MS, NIGHT_MS + 1_000, 0, "", 1),
]
TABLE = r"""NAME     HOST     STARTED               DURATION  RESULT
a/1      web1     2027-01-06T02:00:00Z  4 min     succeeded
a/2      web3     2027-01-06T02:00:00Z  12 s      failed (exit code 37), 3 attempts
b\n\xff  web\x1b  2027-01-06T02:00:00Z  0.0 s     failed (KeyError)
c        web1     2027-01-06T02:00:00Z  30 s      running
d        web1     2027-01-06T02:00:00Z  -         interrupted, 2 attempts
e        web1     -                     -         succeeded at 2027-01-06T02:00:00Z
f        web1     2027-01-06T02:00:00Z  1 s       succeeded (will run again)
"""


@pytest.fixture
def printed(cluster, monkeypatch, capsys):
    def run(attempts, *, as_json=False):
        monkeypatch.setattr(once_list, "last_attempts", lambda *_: attempts)
        monkeypatch.setattr(once_list, "wall_ms", lambda: NIGHT_MS + 30_000)
        once_list.print_attempts(cluster.config, b"", as_json=as_json)
        return capsys.readouterr()

    return run


def test_table_has_a_row_for_each_name(printed):
    assert printed(ATTEMPTS).out == TABLE


def test_table_fits_a_narrow_terminal(printed, monkeypatch):
    monkeypatch.setenv("COLUMNS", "44")
    monkeypatch.setattr("zraft.cli.common.history_table.wants_colour", lambda *_: False)
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setattr(sys.stdout, "fileno", lambda: 1)
    text = printed(ATTEMPTS).out
    assert max(map(len, text.splitlines())) <= 44 and "exit code 37" in text


def test_json_has_null_for_what_is_unknown(printed):
    rows = json.loads(printed(ATTEMPTS, as_json=True).out)
    assert rows[1] == {
        "name": "a/2",
        "host": "web3",
        "pid": 7,
        "started": "2027-01-06T02:00:00.000Z",
        "ended": "2027-01-06T02:00:12.000Z",
        "duration_ms": 12_000,
        "result": "failed",
        "exit_code": 37,
        "error": None,
        "attempts": 3,
        "done": False,
    }
    assert [rows[5][key] for key in ("started", "duration_ms", "attempts", "done")] == [None, None, None, True]


def test_empty_list_says_so(printed):
    assert printed([]) == ("", "zraft: note: no attempt is recorded\n")
    assert printed([], as_json=True) == ("[]\n", "")


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("", "NAME is missing"),
        ("job", "CMD is missing"),
        ("job --json true", "--json needs --list"),
        *((f"--list job {rest}", "runs nothing") for rest in ("true", "-n", "--keep 5", "--wait 0")),
    ],
)
def test_line_that_mixes_a_run_and_the_list_is_refused(line, error):
    with pytest.raises(ConfigError, match=error):
        command_of(once.app).main(line.split(), "zraft once", standalone_mode=False)
