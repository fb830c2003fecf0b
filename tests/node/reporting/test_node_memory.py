"""A node says when its quota does not fit its memory, by the rule of the manual."""

from pathlib import Path

import pytest
from loguru import logger

from tests.support.manual import PAGE_OF
from zraft import config
from zraft.node.reporting import memory
from zraft.system.resources import MemoryLimit, cgroup_memory_limits

ROOT = Path(__file__).parents[3]
MIB = 1 << 20


@pytest.mark.parametrize(("limit_mib", "warns"), [(880, False), (879, True)])
def test_warning_names_the_need_and_the_limit(limit_mib: int, warns: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = config.load(ROOT / "config" / "cluster.yaml", env={"ZRAFT_LIMITS_STORE_BYTES_MAX": str(16 * MIB)})
    monkeypatch.setattr(memory, "memory_limit", lambda: MemoryLimit(limit_mib * MIB, "ulimit -d"))
    lines: list[str] = []
    sink = logger.add(lines.append, format="{message}")
    memory.check(settings)
    logger.remove(sink)
    assert ["needs 880 MiB, and ulimit -d is 879 MiB" in line for line in lines] == [True] * warns


def test_manual_has_the_same_rule() -> None:
    rule = f"{memory.BASE_BYTES // MIB} MiB + {memory.COPIES} * (limits.store_bytes_max + limits.history_bytes_max)"
    assert f"{rule} + {memory.PERIODS} * storage.snapshot_bytes" in PAGE_OF["limits"].read_text()


def test_limits_of_both_versions_of_cgroups_are_found(tmp_path: Path) -> None:
    files = {
        "proc/self/cgroup": "4:cpu:/other\n3:memory:/docker/1\n0::/system.slice/zraft.service\n",
        "sys/fs/cgroup/memory/memory.limit_in_bytes": "1\n",
        "sys/fs/cgroup/memory/other/memory.limit_in_bytes": "9\n",
        "sys/fs/cgroup/system.slice/memory.max": "2\n",
        "sys/fs/cgroup/system.slice/zraft.service/memory.max": "max\n",
    }
    assert not [*cgroup_memory_limits(tmp_path)]
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert [*cgroup_memory_limits(tmp_path)] == [1, 2]
