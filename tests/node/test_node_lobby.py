"""What a replica logs while it waits for a cluster."""

from contextlib import ExitStack
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.support.stopped_nodes import StoppedNodes
from zraft.discovery.bootstrap import Identity, Terms
from zraft.node import lobby


def test_lobby_repeats_its_reason_only_when_due(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Mock(return_value=0.0)
    logger = Mock()
    monkeypatch.setattr(lobby, "boot_ms", clock)
    monkeypatch.setattr(lobby, "logger", logger)
    monkeypatch.setattr(lobby, "LOOK_EVERY_MS", 0)
    monkeypatch.setattr(lobby, "resolver_of", lambda config: Mock(look=lambda: None))
    monkeypatch.chdir(tmp_path)
    directory = Mock(identity=Identity("0123abcd"))
    line_counts = []
    with ExitStack() as resources:
        config = StoppedNodes(tmp_path).config
        waiting = lobby._Lobby(config, Terms("replicas", 3, "zraft"), directory, "ipc://lobby", resources)
        for now_ms in (0, 2_000, 2_001, 2_000 + lobby.REMIND_EVERY_MS):
            clock.return_value = now_ms
            waiting.turn()
            line_counts.append(logger.info.call_count)
    assert line_counts == [0, 1, 1, 2]
