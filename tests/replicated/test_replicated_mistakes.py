"""Mistakes in a user's machine are named with their place: at the load, in a call, in a snapshot and in a restore."""

import errno
import threading

import pytest
from loguru import logger
from pydantic import SecretStr

import zraft
from tests.replicated import mistaken
from tests.replicated.mistaken import Counts, Lazy, Returning, Tags, place
from tests.support.awaiting import eventually
from zraft.config import Config, Node
from zraft.errors import ConfigError, StorageError
from zraft.machines.registry import configured_machines
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.user import chunks
from zraft.machines.user.tracebacks import locate_error, traceback_text
from zraft.node.disk.snapshot_child import SnapshotChild
from zraft.node.reporting.failure_log import AGAIN_MS, KINDS_MAX, FailureLog
from zraft.storage.write_queue import Unsaved


def raised(function, *arguments):
    with pytest.raises(BaseException) as caught:
        function(*arguments)
    return caught.value


# -- at the load -------------------------------------------------------------------------------------------------------


def load(kind):
    """Return the machine of a class, and the warnings about it."""
    config = Config(nodes=(Node("n1", "p", "c", "e"),), machines={"own": f"{kind.__module__}:{kind.__name__}"})
    warnings = []
    return configured_machines(config, (), warnings.append)["own"], warnings


@pytest.mark.parametrize(
    ("kind", "says"),
    [
        (mistaken.Waiting, f"Waiting.query ({place('waits')}) is an async def; write def"),
        (mistaken.Streaming, f"Streaming.snapshot ({place('streams')}) is an async def; write def"),
        (mistaken.Unreadable, f"({place('loads')}); correct it"),
    ],
)
def test_class_is_refused_at_the_load(kind, says):
    (mistake,) = raised(load, kind).mistakes
    assert "machines.own: " in mistake and says in mistake


class Costly(Tags):
    created = 0

    def __init__(self):
        super().__init__()
        Costly.created += 1

    def restore(self, chunks):
        self.state = {"restored": list(chunks)}


def test_trial_neither_creates_nor_changes_the_machine():
    before = Costly.created
    machine, warnings = load(Costly)
    assert (Costly.created - before, machine.state, warnings) == (1, {"count": 0}, [])


class Locking(Tags):
    def __init__(self):
        self.lock = threading.Lock()


class Closing(Tags):
    closed = 0

    def __del__(self):
        Closing.closed += 1


def test_machine_that_holds_a_resource_is_not_copied():
    assert load(Locking)[1] == []
    before = Closing.closed
    machine, warnings = load(Closing)
    assert machine is not None and (warnings, Closing.closed) == ([], before)


class NeverEmpty(Tags):
    def snapshot(self):
        return []

    def restore(self, chunks):
        self.state = next(chunks)


@pytest.mark.parametrize(
    ("kind", "says"),
    [
        (Returning, f"cannot write its snapshot: snapshot() ({place('returns')}) has returned None"),
        (Lazy, f"restore() ({place('ignores')}) has left chunks unread"),
        (NeverEmpty, "it got no chunks, which mean the empty state"),
    ],
)
def test_class_that_started_before_is_only_warned_of(kind, says):
    (warning,) = load(kind)[1]
    assert warning.startswith("the state machine own ") and says in warning


def test_syntax_error_in_a_module_that_the_class_needs_is_named(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "zr_outer.py").write_text("import zr_inner")
    (tmp_path / "zr_inner.py").write_text("\n\ndef (")
    with pytest.raises(ConfigError, match=r"SyntaxError: invalid syntax \(zr_inner.py, line 3\); correct it"):
        load(type("Own", (), {"__module__": "zr_outer"}))


# -- snapshot and restore ----------------------------------------------------------------------------------------------


def chunks_given(given):
    machine = Returning()
    machine.given = given
    return list(chunks.chunks_of("own", machine))


@pytest.mark.parametrize("given", [b"ab", bytearray(b"ab"), [b"", None, memoryview(b"ab")], iter([b"ab"])])
def test_bytes_of_any_kind_are_taken(given):
    assert [(type(chunk), chunk) for chunk in chunks_given(given)] == [(bytes, b"ab")]


@pytest.mark.parametrize(
    ("given", "what"),
    [
        (None, "None"),
        ("", "a str"),
        (["ab"], "a chunk of the type str"),
        ([3], "a chunk of the type int"),
        (3, "an object of the type int"),
    ],
)
def test_other_things_are_named(given, what):
    assert str(raised(chunks_given, given)).startswith(
        f"the state machine own cannot write its snapshot: snapshot() ({place('returns')}) has returned {what}, but must"
    )


@pytest.mark.parametrize("error", [OSError(errno.ENOSPC, "No space left on device"), SystemExit(0)])
def test_exception_of_a_machine_in_the_snapshot_process_is_no_failure_of_the_disk(error):
    def given():
        yield b"so far"
        raise error

    child = SnapshotChild(lambda: chunks_given(given()))
    eventually("it has ended", child.has_ended)
    outcome = child.outcome()
    child.close()
    assert isinstance(outcome, Unsaved) and outcome.machine == "own"
    assert outcome.reason.startswith(f"the state machine own cannot write its snapshot: {type(error).__name__}: ")


def test_generator_begins_with_the_state_as_of_the_call():
    machine = Tags()
    taken = chunks.chunks_of("own", machine)
    machine.apply(b"", None)
    assert list(taken) == [b'{"count": 0}']


def test_replicated_class_is_named_with_field_and_line():
    machine = Adapter(Counts)
    machine.state.total = "many"
    said = str(raised(chunks.chunks_of, "own", machine))
    assert "Counts.total" in said and said.endswith(f"({place('counts')})")
    assert f"({place('counts')}); the data is intact" in str(raised(chunks.restore, "own", machine, [b"\x01"]))


class Hiding(Tags):
    def restore(self, chunks):
        try:
            list(chunks)
        except StorageError:
            self.state = {}


@pytest.mark.parametrize("kind", [Tags, Hiding])
def test_damage_is_neither_blamed_on_the_machine_nor_hidden_by_it(kind):
    damage = StorageError("the snapshot is damaged")

    def damaged():
        yield b"{"
        raise damage

    assert raised(chunks.restore, "own", kind(), damaged()) is damage


# -- tracebacks --------------------------------------------------------------------------------------------------------


def test_place_is_that_of_the_user_and_not_of_the_library():
    machine = Tags()
    machine.state = {1}
    assert locate_error(raised(list, machine.snapshot())).endswith(f"serializable ({place('dumps')})")


def test_traceback_is_short_text_without_frames_of_zraft():
    def ping():
        pong()

    def pong():
        ping()

    class Endless(Tags):
        def snapshot(self):
            try:
                ping()
            except RecursionError:
                raise ValueError("\x1b[2J" * 10_000)  # noqa: B904

    text = traceback_text(raised(chunks.chunks_of, "own", Endless()))
    assert "in pong" in text and "more frames]" in text and "RecursionError" in text and "ValueError: \\x1b[2J" in text
    assert len(text) < 8_000 and "\x1b" not in text and "chunks.py" not in text


@pytest.fixture
def logged():
    records = []
    sink = logger.add(lambda message: records.append(message.record))
    yield records
    logger.remove(sink)


@pytest.mark.parametrize(("field", "argument"), [(SecretStr, str), (str, SecretStr), (str, str)])
def test_log_hides_the_text_of_exceptions_if_the_class_has_a_secret(logged, field, argument):
    class Vault(zraft.Replicated):
        keys: list[field] = []

        @zraft.query
        def parse(self, key: argument) -> int:
            try:
                return int(key)
            except ValueError as error:
                raise KeyError(key) from error

    FailureLog(lambda: 0, {"own": Adapter(Vault)}).failed("own", raised(Vault().parse, "hunter2"))
    text = logged[0]["message"] + logged[0]["extra"]["trace"]
    assert "return int(key)" in text and "ValueError" in text
    assert ("hunter2" in text) == (field is argument)


def test_repeated_failures_are_counted(logged):
    now = [5.0]
    log, error = FailureLog(lambda: now[0], {}), raised(Tags().query, b"raise")
    for _ in range(1_000):
        log.failed("own", error)
    for number in range(KINDS_MAX + 2):
        log.failed(f"m{number}", error)
    assert len(logged) == KINDS_MAX
    assert logged[0]["message"] == f"the state machine own failed: KeyError: 'a' ({place('raises')})"
    assert "return self.state[secret[:1]]" in logged[0]["extra"]["trace"]
    now[0] += AGAIN_MS
    log.failed("own", error)
    assert [record["message"] for record in logged[KINDS_MAX:]] == [
        f"the state machine own failed 999 more times: KeyError ({place('raises')})",
        "state machines failed 3 more times, in other ways",
        logged[0]["message"],
    ]
