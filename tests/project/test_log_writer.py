"""The one writer of logs: it never blocks, and each line is either written or counted."""

import errno
import os
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.linux_only import needs_proc
from zraft import log_writer
from zraft.log_writer import LogWriter, RotatingFile


def read_until(fd, end):
    seen = b""
    while not seen.replace(b"\r", b"").endswith(end):
        seen += os.read(fd, 1 << 16)
    return seen.replace(b"\r", b"")


def pipe_that_does_not_block():
    reading, writing = os.pipe()
    os.set_blocking(writing, False)
    return reading, writing


@pytest.fixture(params=[os.pipe, pipe_that_does_not_block, os.openpty])
def ends(request):
    reading, writing = request.param()
    yield reading, writing
    os.close(writing)
    os.close(reading)


def test_stopped_reader_learns_where_and_how_many_lines_are_lost(ends, monkeypatch):
    monkeypatch.setattr(log_writer, "WAITING_BYTES_MAX", 1 << 16)
    writer = LogWriter(ends[1])
    for number in range(20_000):  # Far more than pipe and queue hold; a call that blocked would hang the test.
        writer.write(b"%050d\n" % number)
    writer.flush(0.01)
    with ThreadPoolExecutor(1) as reader:
        seen = reader.submit(read_until, ends[0], b"the end\n")
        writer.flush(PATIENCE_S)
        writer.write(b"the end\n")
    writer.close(PATIENCE_S)
    expected = lost = 0
    for line in seen.result().splitlines()[:-1]:
        if notice := re.fullmatch(rb"\((\d+) lines lost: output was not read\)", line):
            expected, lost = expected + int(notice[1]), lost + int(notice[1])
        else:
            assert int(line) == expected
            expected += 1
    assert expected == 20_000 and lost > 10_000


def test_line_longer_than_pipe_and_queue_arrives_whole(ends, monkeypatch):
    monkeypatch.setattr(log_writer, "WAITING_BYTES_MAX", 1 << 16)
    writer = LogWriter(ends[1])
    writer.write(b"y" * 200_000 + b"\n")
    assert len(read_until(ends[0], b"\n")) == 200_001
    writer.close(PATIENCE_S)


def test_writers_that_share_a_pipe_do_not_mix_their_lines():
    reading, writing = os.pipe()
    writers = {letter: LogWriter(writing) for letter in (b"a", b"b")}
    for _ in range(2_000):
        for letter, writer in writers.items():
            writer.write(letter * 999 + b"\n")
    with open(reading, "rb", buffering=1_024) as file:
        assert {file.readline() for _ in range(4_000)} == {b"a" * 999 + b"\n", b"b" * 999 + b"\n"}
    for writer in writers.values():
        writer.close(PATIENCE_S)
    os.close(writing)


def test_closed_reader_is_reported_once_and_close_ends_the_thread():
    reading, writing = os.pipe()
    os.close(reading)
    errors, before = [], set(threading.enumerate())
    writer = LogWriter(writing, errors.append)
    [thread] = set(threading.enumerate()) - before
    for _ in range(3):
        writer.write(b"x\n")
        writer.flush(PATIENCE_S)
    writer.close(PATIENCE_S)
    eventually("the thread has ended", lambda: not thread.is_alive())
    os.close(writing)
    assert [error.errno for error in errors] == [errno.EPIPE]


def test_disk_that_fills_within_a_line(tmp_path, monkeypatch):
    path, write, room, errors = tmp_path / "log", os.write, [6], []

    def write_what_fits(fd, data):
        if not os.path.samestat(os.fstat(fd), path.stat()):
            return write(fd, data)
        if not room[0]:
            raise OSError(errno.ENOSPC, "No space left on device")
        written = write(fd, data[: room[0]])
        room[0] -= written
        return written

    writer = LogWriter(RotatingFile(path, 1_000), errors.append)
    monkeypatch.setattr(os, "write", write_what_fits)
    for line in (b"one\ntwo\nthree\n", b"four\n"):
        writer.write(line)
        writer.flush(PATIENCE_S)
    room[0] = 100
    writer.write(b"five\n")
    writer.close(PATIENCE_S)
    assert path.read_text() == "one\ntw\n(3 lines lost: No space left on device)\nfive\n"
    assert len(errors) == 1


def test_redirected_descriptors_follow_the_new_file(tmp_path):
    path = tmp_path / "log"
    other = os.open(os.devnull, os.O_WRONLY)
    writer = LogWriter(RotatingFile(path, 10, (other,)))
    for line in (b"1234\n", b"5678\n", b"new\n"):
        writer.write(line)
        writer.flush(PATIENCE_S)
    os.write(other, b"trace\n")
    writer.close(PATIENCE_S)
    os.close(other)
    assert ((tmp_path / "log.1").read_text(), path.read_text()) == ("1234\n5678\n", "new\ntrace\n")


@pytest.mark.parametrize("creates", [False, True])
def test_moved_file_is_opened_again(tmp_path, creates):
    path = tmp_path / "log"
    writer = LogWriter(RotatingFile(path, 100))
    writer.write(b"old\n")
    writer.flush(PATIENCE_S)
    path.rename(tmp_path / "moved")
    if creates:
        path.touch()
    writer.write(b"new\n")
    writer.close(PATIENCE_S)
    assert ((tmp_path / "moved").read_text(), path.read_text()) == ("old\n", "new\n")


def test_link_stays_when_its_file_is_full(tmp_path):
    (link := tmp_path / "link").symlink_to("log")
    writer = LogWriter(RotatingFile(link, 5))
    for line in (b"old\n", b"new\n"):
        writer.write(line)
        writer.flush(PATIENCE_S)
    writer.close(PATIENCE_S)
    assert (link.is_symlink(), (tmp_path / "log.1").read_text(), link.read_text()) == (True, "old\n", "new\n")


@needs_proc
def test_file_behind_a_descriptor_is_never_renamed(tmp_path):
    with (tmp_path / "out").open("wb") as out:
        (tmp_path / "link").symlink_to(f"/proc/self/fd/{out.fileno()}")
        writer = LogWriter(RotatingFile(tmp_path / "link", 5))
        for line in (b"old\n", b"new\n"):
            writer.write(line)
            writer.flush(PATIENCE_S)
        writer.close(PATIENCE_S)
    assert (sorted(os.listdir(tmp_path)), (tmp_path / "out").read_text()) == (["link", "out"], "old\nnew\n")


def test_line_longer_than_the_limit_gets_a_file_of_its_own(tmp_path):
    path = tmp_path / "log"
    writer = LogWriter(RotatingFile(path, 10))
    writer.write(b"more than ten bytes\n")
    writer.close(PATIENCE_S)
    assert [each.read_text() for each in tmp_path.iterdir()] == ["more than ten bytes\n"]


def test_opening_does_not_rename_a_full_file(tmp_path):
    """The supervisor reads its record after it has opened it."""
    (tmp_path / "log").write_text("more than ten bytes\n")
    file = RotatingFile(tmp_path / "log", 10)
    file.open()
    file.close()
    assert os.listdir(tmp_path) == ["log"]


def test_file_is_opened_again_after_each_failure_and_closed_at_the_end(tmp_path):
    path, errors = tmp_path / "log", []
    os.mkfifo(path)
    writer = LogWriter(RotatingFile(path, 1_000), errors.append)
    for _ in range(2):
        reader = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        writer.write(b"seen\n")
        writer.flush(PATIENCE_S)
        os.close(reader)
        writer.write(b"lost\n")
        writer.flush(PATIENCE_S)
    assert [error.errno for error in errors] == [errno.EPIPE] * 2
    path.unlink()
    os.mkfifo(path)
    with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as pipe:
        os.set_blocking(pipe.fileno(), True)
        writer.write(b"last\n")
        writer.close(PATIENCE_S)
        assert pipe.read() == b"(1 lines lost: Broken pipe)\nlast\n"


def test_stopped_reader_costs_no_processor_time():
    reading, writing = pipe_that_does_not_block()
    writer = LogWriter(writing)
    writer.write(b"x" * (1 << 20) + b"\n")
    before = time.process_time()
    writer.flush(0.2)
    used = time.process_time() - before
    read_until(reading, b"\n")
    writer.close(PATIENCE_S)
    os.close(reading)
    os.close(writing)
    assert used < 0.05
