"""Which cluster has a port that is in use."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.linux_only import needs_proc
from tests.support.ports import free_port
from zraft.system.ports import describe_holder

pytestmark = needs_proc
HOLD = "import sys; lock = open('supervisor.lock', 'w'); print(flush=True); sys.stdin.read()"


@pytest.mark.parametrize(
    ("words", "told"),
    [
        (
            "zraft gateway --config cluster.yaml --supervised 1",
            "stops with: zraft cluster down --config {}/cluster.yaml",
        ),
        ("zraft cluster up", "stops with: zraft cluster down --config {}/cluster.yaml"),
        ("zraft node run --dir .", "the cluster of {}/cluster.yaml has it (pid "),
        ("zraft node run --config gone.yaml", "in {} has it"),
        ("other --config cluster.yaml", ""),
    ],
)
def test_holder_is_named_if_it_is_zraft_at_that_address(tmp_path: Path, words: str, told: str) -> None:
    (tmp_path / "cluster.yaml").touch()
    port, pipes = free_port(), {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with socket.create_server(("127.0.0.1", port)) as listener:
        command = [sys.executable, "-c", HOLD, *words.split()]
        holder = subprocess.Popen(command, cwd=tmp_path, pass_fds=[listener.fileno()], **pipes)
    with holder:
        holder.stdout.readline()
        for host in ("127.0.0.1", "0.0.0.0", "*"):
            found = describe_holder(host, port)
            assert told.format(tmp_path) in found if told else not found
        assert describe_holder("127.0.0.2", port) == describe_holder("127.0.0.1", free_port()) == ""
