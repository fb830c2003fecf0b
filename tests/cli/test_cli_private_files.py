"""The mode of the files that commands write, without processes."""

import errno
import os
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from zraft.cli.common.recording import Recorder
from zraft.named_files import make_private
from zraft.system.descriptors import path_of_descriptor


def mode_of(file: Path | int) -> int:
    return stat.S_IMODE(os.stat(file).st_mode)


@pytest.fixture
def redirected(tmp_path: Path) -> Iterator[int]:
    """Yield the descriptor of a file that its group can read, as a shell has opened it."""
    with (tmp_path / "output").open("wb") as file:
        os.fchmod(file.fileno(), 0o640)
        os.set_inheritable(file.fileno(), True)
        yield file.fileno()


def test_new_recording_is_private(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It needs no change of mode, so there is no moment at which others could open it."""
    monkeypatch.delattr(os, "fchmod")
    with Recorder(tmp_path / "story", "zraft", ["n1"]):
        assert mode_of(tmp_path / "story") == 0o600


@pytest.mark.parametrize("mode", [0o640, 0o604])
def test_recording_makes_an_open_file_private(redirected: int, capsys: pytest.CaptureFixture[str], mode: int) -> None:
    os.fchmod(redirected, mode)
    with Recorder(Path(path_of_descriptor(redirected)), "zraft", ["n1"]):
        assert mode_of(redirected) == 0o600
    assert capsys.readouterr() == ("", "")


@pytest.mark.parametrize(("is_refused", "why"), [(True, "Operation not permitted"), (False, "has no modes")])
def test_mode_that_stays_gives_only_a_warning(
    redirected: int, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], is_refused: bool, why: str
) -> None:
    def fchmod(descriptor: int, mode: int) -> None:
        if is_refused:
            raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))

    monkeypatch.setattr(os, "fchmod", fchmod)
    make_private(redirected)
    output, errors = capsys.readouterr()
    assert not output and errors.startswith("zraft: warning: ") and why in errors


def test_pipe_and_terminal_keep_their_modes(capsys: pytest.CaptureFixture[str]) -> None:
    for descriptors in (os.pipe(), os.openpty()):
        os.fchmod(descriptors[1], 0o660)
        before = mode_of(descriptors[1])
        make_private(descriptors[1])
        assert mode_of(descriptors[1]) == before
        for each in descriptors:
            os.close(each)
    assert capsys.readouterr() == ("", "")
