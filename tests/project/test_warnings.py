"""A warning fails its test."""

import subprocess
import sys

import pytest

from tests.support.sandbox import ROOT

LEAK = """
import zmq
from tests.conftest import leaked_sockets_are_closed

def test_leak():
    context = zmq.Context()
    context.socket(zmq.PULL)
    context.term()
"""


@pytest.mark.processes
def test_leaked_socket_fails_its_test_and_lets_its_context_end(tmp_path):
    (file := tmp_path / "test_leak.py").write_text(LEAK)
    command = [sys.executable, "-m", "pytest", "-c", "pyproject.toml", "-p", "no:cacheprovider", "--timeout=20", file]
    shown = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False).stdout
    assert "1 failed" in shown and "Unclosed socket" in shown and "Timeout" not in shown
