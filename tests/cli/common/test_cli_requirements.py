"""What a machine lacks is said before a node starts."""

import sys

import pytest

from zraft.cli.common import requirements
from zraft.errors import ConfigError
from zraft.system import resources


def test_this_machine_is_suitable() -> None:
    requirements.check_system()
    requirements.check_libzmq()


def test_python_with_32_bits_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "maxsize", (1 << 31) - 1)
    with pytest.raises(ConfigError, match="32 bits"):
        requirements.check_system()


def test_python_without_poll_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr("select.poll")
    with pytest.raises(ConfigError, match="built without select.poll"):
        requirements.check_system()


def test_too_few_open_files_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resources, "raise_file_limit", lambda: 64)
    with pytest.raises(ConfigError, match="may open 64 files, and a node needs 128"):
        requirements.check_file_limit()
