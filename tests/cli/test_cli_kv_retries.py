"""When `zraft kv watch` runs its command, in virtual time."""

import errno
import os
import signal
from unittest.mock import MagicMock

import pytest

from tests.support.executables import write_script
from zraft.cli.kv import follow
from zraft.errors import ConfigError
from zraft.hooks.running.command_runner import Result
from zraft.machines.kv.commands import Change, KeyValue


class Story:
    """A watch that ends after 200 s. Each change is a time, a key, and how often its run fails; None for a delete."""

    def __init__(self, changes: list[tuple[float, str, int | None]], run_s: float) -> None:
        self.changes = [
            (at_s, Change(KeyValue(key.encode(), b"%d" % (fails or 0), 1, revision, 1), fails is None, None))
            for revision, (at_s, key, fails) in enumerate(changes, 1)
        ]
        self.run_s, self.now_s, self.is_closed = run_s, 0.0, False
        self.runs: list[tuple[float, int]] = []

    def take(self, timeout_s: float | None) -> Change | None:
        until_s = 200 if timeout_s is None else self.now_s + timeout_s
        if self.changes and self.changes[0][0] <= until_s:
            at_s, change = self.changes.pop(0)
            self.now_s = max(self.now_s, at_s)
            return change
        self.now_s, self.is_closed = until_s, until_s >= 200
        return None

    def begin(self, variables: dict[str, str], value: bytes) -> None:
        revision = int(variables["ZRAFT_REVISION"])
        self.fails = [each for _, each in self.runs].count(revision) < int(value)
        self.runs.append((self.now_s, revision))

    def wait(self) -> Result:
        self.now_s += self.run_s
        return Result("exit", 3 if self.fails else 0)


@pytest.fixture
def runs(monkeypatch: pytest.MonkeyPatch):
    """Give a function that returns the time and the revision of each run."""

    def play(changes: list, run_s: float = 0, **kinds: bool) -> list[tuple[float, int]]:
        story = Story(changes, run_s)
        monkeypatch.setattr(follow, "Runner", lambda *_, **__: MagicMock(begin=story.begin, wait=story.wait))
        monkeypatch.setattr(follow, "now_ms", lambda: story.now_s * 1_000)
        follow.run_for_each(story, ["cmd"], **kinds)
        return story.runs

    return play


def test_failed_run_is_retried_with_growing_pauses_until_it_succeeds(runs) -> None:
    assert [at_s for at_s, _ in runs([(0, "a", 7)])] == [0, 1, 3, 7, 15, 31, 61, 91]


def test_new_change_of_the_key_ends_the_retries_and_resets_the_pause(runs) -> None:
    assert runs([(0, "a", 99), (2, "b", 0), (5, "a", 1)]) == [(0, 1), (1, 1), (2, 2), (3, 1), (5, 3), (6, 3)]


def test_change_that_is_left_out_ends_the_retries(runs) -> None:
    assert runs([(0, "a", 99), (2, "a", None)], deletes=False) == [(0, 1), (1, 1)]
    assert runs([(0, "a", 99), (2, "a", None)], puts=False) == [(2, 2)]


def test_changes_that_wait_go_before_a_retry(runs) -> None:
    changes = [(0, "a", 9), (0, "b", 1), (0, "c", 0), (0, "a", 0)]
    assert [revision for _, revision in runs(changes, run_s=5)] == [1, 2, 3, 4, 2]


def test_backlog_puts_a_retry_off_only_for_the_longest_pause(runs) -> None:
    assert [at_s for at_s, revision in runs([(0, "a", 1), *[(0, "b", 0)] * 60], run_s=1) if revision == 1] == [0, 31]


def test_failure_is_reported_and_signals_are_restored(runs, capsys) -> None:
    before = signal.signal(signal.SIGTERM, signal.SIG_DFL)
    try:
        runs([(0, "a", 1)])
        assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
    finally:
        signal.signal(signal.SIGTERM, before)
    assert capsys.readouterr().err == "zraft: cmd for revision 1: exit code 3; retry in 1 s\n"


def failed(number: int) -> Result:
    return Result("failed", 126, os.strerror(number))


@pytest.fixture
def starts(monkeypatch: pytest.MonkeyPatch):
    """Give a function that watches one change, and checks that it takes all these results. An error is the runner's."""

    def play(program: str, *results: Result | OSError) -> None:
        story = Story([(0, "a", 0)], 0)
        runner = MagicMock(
            side_effect=[
                each if isinstance(each, OSError) else MagicMock(is_ready=False, wait=MagicMock(return_value=each))
                for each in results
            ]
        )
        monkeypatch.setattr(follow, "Runner", runner)
        monkeypatch.setattr(follow, "now_ms", lambda: story.now_s * 1_000)
        follow.run_for_each(story, [program])
        assert runner.call_count == len(results)

    return play


def test_start_is_retried_after_a_transient_error(starts, capsys) -> None:
    starts("./new", failed(errno.ETXTBSY), OSError(errno.EAGAIN, os.strerror(errno.EAGAIN)), Result("exit"))
    assert "cannot be run: Text file busy; retry in 1 s" in capsys.readouterr().err


def test_any_start_is_retried_once_the_command_has_run(starts) -> None:
    starts("./new", Result("exit", 1), failed(errno.ENOENT), failed(errno.EACCES), Result("exit"))


def test_first_start_is_retried_if_the_command_was_there_at_the_beginning(starts, tmp_path) -> None:
    starts(str(write_script(tmp_path / "script", "true")), failed(errno.ENOENT), Result("exit"))


def test_command_that_never_could_run_ends_the_watch(starts, tmp_path) -> None:
    (script := tmp_path / "script").write_text("#!/no/such/shell\n")
    script.chmod(0o700)
    for program in ("./missing", str(script)):
        with pytest.raises(ConfigError, match="cannot be run: No such file"):
            starts(program, failed(errno.ETXTBSY), failed(errno.ENOENT))
