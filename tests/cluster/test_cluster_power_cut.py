"""Changes of the configuration are durable. After a power cut an older one could start a second cluster."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.sandbox import path_of
from zraft import config, files
from zraft.cluster.run_directory import RunDirectory
from zraft.config.node_list import remove_node

TEXT = """nodes:
- {id: n1, peer: ipc://n1.p, client: ipc://n1.c, events: ipc://n1.e}
- {id: n2, peer: ipc://n2.p, client: ipc://n2.c, events: ipc://n2.e}
"""


def new_list(file: Path) -> None:
    file.write_text(TEXT)
    remove_node(config.load(file, env={}), "n2", {})


def new_cluster(file: Path) -> None:
    file.with_name(".gitignore").touch()
    RunDirectory(file.parent).write(TEXT)


@pytest.mark.parametrize("change", [new_list, new_cluster])
def test_configuration_is_synced_before_and_after_rename(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, change: Callable[[Path], None]
) -> None:
    file = tmp_path / "cluster.yaml"
    order: list[tuple[str, str]] = []
    fsync, replace = os.fsync, os.replace

    def synced(fd: int) -> None:
        order.append(("sync", path_of(fd, tmp_path)))
        fsync(fd)

    def replaced(source: Path, target: Path) -> None:
        order.append(("name", str(target)))
        replace(source, target)

    monkeypatch.setattr(files, "sync", synced)
    monkeypatch.setattr(os, "replace", replaced)
    change(file)
    assert order == [("sync", f"{file}.draft"), ("name", str(file)), ("sync", str(tmp_path))]
