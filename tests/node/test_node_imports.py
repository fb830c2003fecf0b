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


@pytest.mark.medium
def test_node_logs_without_asyncio_and_leaves_other_imports_alone():
    program = """
import os, sys, zraft.cli.node_process
zraft.cli.node_process.import_loguru()
import zraft.node.server, loguru
loguru.logger.add(sys.stdout, format="{message}")
loguru.logger.info("logged")
print("asyncio" in sys.modules, sys.get_lazy_imports(), sys.get_lazy_imports_filter(), "LOGURU_AUTOINIT" in os.environ)
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert (done.stdout, done.stderr) == ("logged\nFalse normal None False\n", "")
