"""Log files of several nodes, merged by time."""

import os
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from zraft.supervisor import output
from zraft.supervisor.output import LogFile, followed, recorded


def stamp(second: int, text: str) -> str:
    return f"2030-01-01T00:00:{second:02}.000Z INFO    {text}\n"


def texts(lines: list[output.LogLine]) -> list[str]:
    return [f"{line.node} {line.text.split()[-1]}" for line in lines]


@pytest.fixture
def files(tmp_path: Path) -> Iterator[list[LogFile]]:
    made = [LogFile(name, tmp_path / f"{name}.log") for name in ("n1", "n2")]
    yield made
    for file in made:
        file.close()


def test_log_lines_are_sorted_by_time(files: list[LogFile], tmp_path: Path):
    (tmp_path / "n1.log").write_text(stamp(1, "a") + stamp(4, "d"))
    (tmp_path / "n2.log").write_text(stamp(2, "b") + stamp(3, "c"))
    assert texts(recorded(files, None)) == ["n1 a", "n2 b", "n2 c", "n1 d"]


def test_line_without_time_follows_previous_line(files: list[LogFile], tmp_path: Path):
    (tmp_path / "n1.log").write_text(stamp(1, "a") + "Traceback\n  frame\n" + stamp(4, "d"))
    (tmp_path / "n2.log").write_text(stamp(2, "b"))
    assert texts(recorded(files, None)) == ["n1 a", "n1 Traceback", "n1 frame", "n2 b", "n1 d"]


def test_json_lines_are_sorted_by_time(files: list[LogFile], tmp_path: Path):
    for node, second in (("n1", 2), ("n2", 1)):
        (tmp_path / f"{node}.log").write_text(f'{{"time":"2030-01-01T00:00:0{second}.000Z","message":"x"}}\n')
    assert [line.node for line in recorded(files, None)] == ["n2", "n1"]


@pytest.mark.parametrize(("tail", "expected"), [(0, []), (1, ["n2 c", "n1 d"]), (9, ["n1 a", "n2 b", "n2 c", "n1 d"])])
def test_tail_applies_to_each_node(files: list[LogFile], tmp_path: Path, tail: int, expected: list[str]):
    (tmp_path / "n1.log").write_text(stamp(1, "a") + stamp(4, "d"))
    (tmp_path / "n2.log").write_text(stamp(2, "b") + stamp(3, "c"))
    assert texts(recorded(files, tail)) == expected


def test_previous_file_belongs_to_log(files: list[LogFile], tmp_path: Path):
    (tmp_path / "n1.log.1").write_text(stamp(1, "old"))
    (tmp_path / "n1.log").write_text(stamp(2, "new"))
    assert texts(recorded(files, None)) == ["n1 old", "n1 new"]


def test_missing_log_is_empty(files: list[LogFile]):
    assert recorded(files, None) == []


def test_read_follows_growing_and_renamed_file(files: list[LogFile], tmp_path: Path):
    log = files[0]
    path = tmp_path / "n1.log"
    assert log.read() == []
    path.write_text(stamp(1, "a") + "2030-01-01T00:00:02.000Z INFO    hal")
    assert texts(log.read()) == ["n1 a"]
    with path.open("a") as file:
        file.write("f\n" + stamp(3, "b"))
        assert log.read() == []
    assert texts(log.read()) == ["n1 half", "n1 b"]
    with path.open("a") as file:
        file.write(stamp(4, "last"))
    path.rename(tmp_path / "n1.log.1")
    path.write_text(stamp(5, "first"))
    assert texts(log.read()) == ["n1 last", "n1 first"]
    os.truncate(path, 0)
    log.read()
    with path.open("a") as file:
        file.write(stamp(6, "again"))
    assert texts(log.read()) == ["n1 again"]
    path.unlink()
    assert log.read() == []
    path.write_text(stamp(7, "back"))
    assert texts(log.read()) == ["n1 back"]


def test_followed_yields_new_lines(files: list[LogFile], tmp_path: Path):
    (tmp_path / "n1.log").write_text(stamp(1, "a"))
    lines: Iterator[output.LogLine] = followed(files)
    assert next(lines).text.endswith("a")
    writer = threading.Timer(0.05, (tmp_path / "n2.log").write_text, [stamp(2, "b")])
    writer.start()
    assert next(lines).node == "n2"
    writer.join()
