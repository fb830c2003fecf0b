"""A value without quotes that ends in a blank and a backslash is refused in a given file, and stays in a saved one."""

import pytest

from zraft.cluster import launch
from zraft.config import read_env_file
from zraft.errors import ConfigError
from zraft.job.flags import parse_flags
from zraft.node.preflight_watch import PreflightWatch


@pytest.fixture
def file(tmp_path):
    (path := tmp_path / "job.env").write_text("A=1\nCONNINFO=password=s3cret \\\n  port=5433\n")
    return path


@pytest.mark.parametrize(
    ("text", "is_continued"),
    [
        ("A=x \\\nB=y", True),
        ("A=x\t\\\r\nB=y", True),
        ("export A=x \\  ", True),
        ("A= \\\nB=y", True),
        ("A=x \\ # more below", True),
        ("A=C:\\dir\\", False),
        ("A=x \\ y", False),
        ("A=x # comment \\", False),
        ("# A=x \\", False),
        ("A='x \\'", False),
        ('A="x \\\n y"', False),
    ],
)
def test_only_a_bare_value_is_continued(file, text, is_continued):
    file.write_text(text)
    read_env_file(file, continued=(continued := []))
    assert len(continued) == is_continued


@pytest.mark.parametrize("more", ["", "B=x \\\n  --verbose\n"])
def test_both_flags_refuse_the_line(file, more):
    file.write_text(file.read_text() + more)
    with pytest.raises(ConfigError, match=r"job\.env:2: the value of CONNINFO ends in a backslash"):
        parse_flags(None, None, None, str(file))
    with pytest.raises(ConfigError, match=r"job\.env:2: the value of CONNINFO ends in a backslash"):
        launch.prepare(launch.UpOptions(directory=file.parent / "run", env_file=file), {}, lambda _: False)
    assert list(file.parent.iterdir()) == [file]


def test_saved_file_keeps_the_backslash_and_the_node_warns(file):
    assert read_env_file(file) == {"A": "1", "CONNINFO": "password=s3cret \\", "port": "5433"}
    (warning,) = PreflightWatch(None, [str(file)]).file_warnings
    assert "job.env:2" in warning and "backslash" in warning and "s3cret" not in warning
