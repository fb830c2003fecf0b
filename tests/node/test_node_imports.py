"""A node does not load the packages that only clients, gateways and replicated classes need."""

import subprocess
import sys

import pytest


@pytest.mark.medium
def test_node_imports_no_unused_package():
    program = "import sys, zraft.cli.main, zraft.cli.node_process, zraft.node.server; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout.split()
    unused = ("zraft.machines.replicated", "zraft.gateway", "zraft.client.client", "pickletools")
    assert not [name for name in loaded if name.startswith(unused)]
