"""The checks of a script when the node starts. Each error is one line that says what to do."""

import os
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.executables import write_script
from zraft.job.checking import start_check as check
from zraft.job.checking.permissions import WITHOUT_MODES

as_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root: files of other users, and root's own strictness")


@pytest.fixture
def script(tmp_path: Path) -> Path:
    return write_script(tmp_path / "lead.sh")


def mistakes(path: Path | str) -> list[str]:
    found, warnings = check.check_script(str(path), "hooks.leader", "/etc/zraft.yaml")
    assert warnings == []
    assert all(len(line.splitlines()) == 1 for line in found)
    start = f"hooks.leader: {path} (in /etc/zraft.yaml): "
    assert all(line.startswith(start) for line in found)
    return [line.removeprefix(start).replace(f" ({WITHOUT_MODES})", "") for line in found]


def test_valid_script_in_sticky_directory_has_no_errors(script: Path) -> None:
    assert mistakes(script) == []
    script.parent.chmod(0o1777)
    assert mistakes(script) == []


def test_missing_script_is_refused(script: Path) -> None:
    expected = ["there is no such file; correct the path, or remove the option to run nothing"]
    assert mistakes(script.parent / "none") == expected
    assert mistakes(script / "none") == expected


def test_irregular_file_is_refused(script: Path) -> None:
    assert mistakes(script.parent) == ["is a directory; name an executable file"]
    assert mistakes("/dev/null") == ["is not a regular file; name an executable file"]


def test_script_without_execute_permission_is_refused(script: Path) -> None:
    script.chmod(0o644)
    assert mistakes(script) == [f"is not executable; run: chmod +x {script}"]


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        (b"", "has no interpreter in its first line; begin it with: #!/bin/sh"),
        (b"echo hi\n", "has no interpreter in its first line; begin it with: #!/bin/sh"),
        (b"#!/no/such\n", "its interpreter '/no/such' is missing or not executable; correct the first line"),
        (b"\xef\xbb\xbf#!/bin/sh\n", "begins with a byte order mark, so its first line is not read; save it as UTF-8"),
        (b"#!\n", "its interpreter '' is missing or not executable; correct the first line"),
        (b"#!/bin/sh\r\necho\r\n", "has Windows line endings, which become part of the interpreter's name; run: "),
        (
            b"#!/usr/bin/env sh\r\n",
            "has Windows line endings, which become part of the last word of its first line; run: ",
        ),
        (b"#!/bin/sh -e\r\n", "has Windows line endings, which become part of the last word of its first line; run: "),
    ],
)
def test_script_that_kernel_cannot_execute_is_refused(script: Path, content: bytes, expected: str) -> None:
    script.write_bytes(content)
    (line,) = mistakes(script)
    assert line.startswith(expected)


def test_harmless_carriage_return_is_accepted(script: Path) -> None:
    script.write_bytes(b"#!/usr/bin/env -S sh -e\r\ntrue #\r\n")
    assert subprocess.run([script], check=False).returncode == 0
    assert mistakes(script) == []


def test_binary_program_is_accepted(script: Path) -> None:
    script.write_bytes(Path("/usr/bin/true").read_bytes())
    assert mistakes(script) == []
    assert mistakes("/usr/bin/true") == []


def test_script_writable_by_others_is_refused(script: Path) -> None:
    script.chmod(0o757)
    assert mistakes(script) == [f"{script} is writable by every user; run: chmod go-w {script}"]


def test_directory_writable_by_others_is_refused(script: Path) -> None:
    script.parent.chmod(0o757)
    assert mistakes(script) == [f"directory {script.parent} is writable by every user; run: chmod go-w {script.parent}"]


def test_directory_on_path_of_link_is_checked(script: Path, tmp_path: Path) -> None:
    through = tmp_path / "through"
    through.mkdir()
    (through / "middle").symlink_to(script)
    link = tmp_path / "link.sh"
    link.symlink_to("through/../through/middle")
    assert mistakes(link) == []
    through.chmod(0o757)
    assert set(mistakes(link)) == {f"directory {through} is writable by every user; run: chmod go-w {through}"}


def test_all_errors_are_returned_with_quoted_paths(tmp_path: Path) -> None:
    directory = tmp_path / "my scripts"
    directory.mkdir()
    script = directory / "lead.sh"
    script.write_text("#!/bin/sh\n")
    script.chmod(0o757)
    directory.chmod(0o757)
    flaws = f"directory {directory} is writable by every user, {script} is writable by every user"
    assert mistakes(script) == [f"{flaws}; run: chmod go-w '{directory}' '{script}'"]


def a_script(path: Path) -> Path:
    return path


def its_directory(path: Path) -> Path:
    return path.parent


@as_root
@pytest.mark.parametrize("of", [a_script, its_directory])
def test_script_owned_by_third_user_is_refused(script: Path, of: Callable[[Path], Path]) -> None:
    owned = of(script)
    os.chown(owned, 12_345, -1)
    (line,) = mistakes(script)
    assert line.endswith(f"{owned} belongs to another user (uid 12345); run: chown -h 0 {owned}")


@as_root
def test_link_owned_by_third_user_is_refused(script: Path, tmp_path: Path) -> None:
    link = tmp_path / "link.sh"
    link.symlink_to(script)
    os.lchown(link, 12_345, -1)
    assert mistakes(link) == [f"{link} belongs to another user (uid 12345); run: chown -h 0 {link}"]


@as_root
@pytest.mark.parametrize("of", [a_script, its_directory])
def test_group_writable_script_is_refused_for_root(script: Path, of: Callable[[Path], Path]) -> None:
    writable = of(script)
    writable.chmod(0o775)
    (line,) = mistakes(script)
    assert line.endswith(
        f"{writable} is writable by its group, which a script run as root must not be; run: chmod go-w {writable}"
    )


@as_root
def test_group_writable_script_is_warned_about_for_others(script: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    script.chmod(0o775)
    os.chown(script, 12_345, -1)
    monkeypatch.setattr(check.os, "geteuid", lambda: 12_345)
    found, warnings = check.check_script(str(script), "hooks.follower")
    assert found == []
    assert warnings == [f"hooks.follower: {script}: {script} is writable by its group; safer: chmod go-w {script}"]
