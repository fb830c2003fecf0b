"""The log of a node: content of its lines, log file, standard output and events; failures do not stop the node."""

import json
import os
import threading
from datetime import UTC, datetime
from pathlib import Path

import pytest
from loguru import logger

from zraft.config import Config, Log, Node
from zraft.errors import ConfigError
from zraft.node.reporting import log_sinks as logs


@pytest.fixture(autouse=True)
def quiet_afterwards(monkeypatch):
    """Also let each line be written before the test goes on."""
    make_sink = logs._sink

    def flushing_sink(*arguments):
        sink = make_sink(*arguments)
        return lambda message: (sink(message), logs.flush(20))

    monkeypatch.setattr(logs, "_sink", flushing_sink)
    yield
    logger.remove()
    logger.configure(patcher=None)


@pytest.fixture
def settings(tmp_path) -> Config:
    node = Node("n1", "ipc:///p", "ipc:///c", "ipc:///e")
    return Config(nodes=(node,), log=Log(directory=str(tmp_path / "log")), warnings=("mind the gap",))


def written(settings: Config) -> str:
    return (Path(settings.log.directory) / "n1.log").read_text()


def test_log_line_has_utc_time_level_node_role_and_term(settings, capfd):
    logs.configure(settings, "n1", context=lambda: ("leader", 7))
    logger.info("majority won in term {}", 7)
    text = written(settings)
    assert capfd.readouterr() == (text, "")
    stamp, rest = text.split(" ", 1)
    assert rest == "INFO    n1 leader        t7 majority won in term 7\n"
    age = datetime.now(UTC) - datetime.fromisoformat(stamp)
    assert stamp.endswith("Z") and abs(age.total_seconds()) < 60


def test_log_line_without_role_has_a_dash(settings):
    logs.configure(settings, "n1")
    logger.info("hello")
    assert written(settings).endswith(" INFO    n1 -             t0 hello\n")


def test_json_log_is_one_object_per_line(settings, capfd):
    logs.configure(settings, "n1", json=True, context=lambda: ("follower", 3))
    logger.warning("a\nb {}", '"{c}"')
    [line] = written(settings).splitlines()
    record = json.loads(line)
    assert record.pop("time").endswith("Z")
    assert record == {"level": "WARNING", "node": "n1", "role": "follower", "term": 3, "message": 'a\nb "{c}"'}
    assert capfd.readouterr().out == line + "\n"


def test_log_message_stays_on_one_line(settings):
    logs.configure(settings, "n1")
    logger.info("one\ntwo\x1b[2J {not} <red>a</red> \ud800")
    assert written(settings).endswith(" one\\ntwo\\x1b[2J {not} <red>a</red> \\ud800\n")


@pytest.mark.parametrize("as_json", [False, True])
def test_log_has_whole_traceback(settings, as_json):
    logs.configure(settings, "n1", json=as_json)
    try:
        raise ValueError("broken")
    except ValueError:
        logger.exception("it went wrong")
    text = written(settings)
    assert "it went wrong" in text and "ValueError: broken" in text and "Traceback" in text
    assert text.count("\n") == 1 if as_json else text.count("\n") > 3


def test_log_level_hides_lower_levels(settings):
    logs.configure(settings, "n1", level="ERROR")
    logger.warning("no")
    logger.error("yes")
    assert "yes" in written(settings) and "no\n" not in written(settings)


def test_log_file_can_be_named(settings, tmp_path):
    with pytest.raises(ConfigError, match=r"elsewhere/x\.log: there is no such directory; make it, or name another"):
        logs.configure(settings, "n1", file=tmp_path / "elsewhere" / "x.log")
    (tmp_path / "elsewhere").mkdir()
    logs.configure(settings, "n1", file=tmp_path / "elsewhere" / "x.log")
    logger.info("here")
    assert "here" in (tmp_path / "elsewhere" / "x.log").read_text()
    assert not Path(settings.log.directory).exists()


def test_log_file_is_private_and_appended_to(settings):
    logs.configure(settings, "n1")
    logger.info("first")
    logs.configure(settings, "n1")
    logger.info("second")
    assert [line.rpartition(" ")[2] for line in written(settings).splitlines()] == ["first", "second"]
    assert os.stat(Path(settings.log.directory) / "n1.log").st_mode & 0o077 == 0


def test_log_file_size_is_bounded(settings, monkeypatch):
    monkeypatch.setattr(logs, "FILE_BYTES_MAX", 1_000)
    logs.configure(settings, "n1")
    for number in range(200):
        logger.info("line {}", number)
    directory = Path(settings.log.directory)
    assert sorted(path.name for path in directory.iterdir()) == ["n1.log", "n1.log.1"]
    assert all(path.stat().st_size <= 1_000 for path in directory.iterdir())
    last = (directory / "n1.log.1").read_text() + written(settings)
    numbers = [int(line.rpartition(" ")[2]) for line in last.splitlines()]
    assert numbers == list(range(numbers[0], 200))


def test_unusable_log_directory_is_a_configuration_error(settings):
    Path(settings.log.directory).touch()
    with pytest.raises(
        ConfigError, match=r"n1\.log: cannot write the log there: .*; correct log.directory or --log-file"
    ):
        logs.configure(settings, "n1")


def test_full_disk_drops_and_counts_log_lines(settings, monkeypatch, capfd):
    logs.configure(settings, "n1")
    logger.info("before")
    path = Path(settings.log.directory) / "n1.log"
    write, full = os.write, [True]

    def write_or_fail(fd: int, data: bytes) -> int:
        if full[0] and os.path.sameopenfile(fd, holder):
            raise OSError(28, "No space left on device")
        return write(fd, data)

    holder = os.open(path, os.O_RDONLY)
    monkeypatch.setattr(os, "write", write_or_fail)
    for number in range(5):
        logger.info("lost {}", number)
    full[0] = False
    logger.info("after")
    os.close(holder)
    lines = [line.rpartition("t0 ")[2] for line in written(settings).splitlines()]
    assert lines == ["before", "(5 lines lost: No space left on device)", "after"]
    captured = capfd.readouterr()
    assert captured.err == f"zraft: {path}: cannot write the log: No space left on device; the node goes on\n"
    assert captured.out.count("lost") == 5


def test_pipe_without_a_reader_is_no_obstacle(settings, tmp_path, capfd):
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    logs.configure(settings, "n1", file=pipe)
    logger.info("lost")
    assert (
        capfd.readouterr().err == f"zraft: {pipe}: cannot write the log: no process reads this pipe; the node goes on\n"
    )
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    logger.info("seen")
    assert os.read(reader, 1 << 16).endswith(b" seen\n")
    os.close(reader)


def test_reason_for_the_end_is_in_the_log_file_alone(settings, capfd):
    logs.configure(settings, "n1")
    with pytest.raises(ConfigError), logs.saying_end():
        raise ConfigError("the disk belongs to node n2")
    assert written(settings).endswith(" ERROR   n1 -             t0 the node ends: the disk belongs to node n2\n")
    assert capfd.readouterr() == ("", "")


class TestPublishing:
    """Records become events in the thread that owns the socket."""

    def test_record_is_published_with_its_level(self, settings):
        published = []
        logs.configure(settings, "n1", context=lambda: (None, 0), publish=lambda *record: published.append(record))
        logger.debug("below the level")
        logger.info("one")
        logger.error("two")
        assert published == [("INFO", "one"), ("ERROR", "two")]

    def test_log_lines_of_publisher_are_not_published(self, settings):
        published = []

        def publish(level: str, message: str) -> None:
            published.append(message)
            logger.warning("while publishing {}", message)

        logs.configure(settings, "n1", context=lambda: (None, 0), publish=publish)
        logger.info("one")
        logger.info("two")
        assert published == ["one", "two"]
        assert written(settings).count("while publishing") == 2

    def test_failing_publisher_does_not_stop_logging(self, settings, capfd):
        def publish(level: str, message: str) -> None:
            raise RuntimeError("no socket")

        logs.configure(settings, "n1", context=lambda: (None, 0), publish=publish)
        logger.info("one")
        logger.info("two")
        assert written(settings).count("\n") == 2

    def test_records_of_other_threads_are_published_later(self, settings):
        published = []
        logs.configure(
            settings,
            "n1",
            context=lambda: (None, 0),
            publish=lambda level, message: published.append((threading.current_thread().name, message)),
        )
        other = threading.Thread(target=lambda: logger.info("from the disk"), name="disk")
        other.start()
        other.join(10)
        assert published == []
        logs.publish_pending()
        assert published == [(threading.current_thread().name, "from the disk")]

    def test_detached_log_publishes_nothing(self, settings):
        published = []
        logs.configure(settings, "n1", context=lambda: (None, 0), publish=lambda *record: published.append(record))
        logs.detach()
        logger.info("late")
        assert published == []


def test_configuration_warnings_are_logged(settings):
    logs.configure(settings, "n1")
    logs.say_warnings(settings)
    assert written(settings).endswith("WARNING n1 -             t0 configuration: mind the gap\n")
