"""The shortcut of ``zraft node run``, with typer as its model."""

import inspect
from itertools import product
from pathlib import Path

import pytest
import typer.main

from tests.cli.whole_command import python
from zraft.cli import commands, node_process
from zraft.cli.node_line import options_of

RUN = ["node", "run"]


def test_each_option_is_read_as_typer_reads_it(monkeypatch: pytest.MonkeyPatch) -> None:
    defaults = {name: each.default for name, each in inspect.signature(node_process.run).parameters.items()}
    calls = []
    monkeypatch.setattr(node_process, "run", lambda **options: calls.append(options) or 0)
    command = typer.main.get_command(commands.app).get_command(None, "node").commands["run"]
    parts = [[]]
    for option in command.params:
        for name in (*option.opts, *option.secondary_opts):
            parts += [[name]] if option.is_flag else [[name, "7"], [f"{name}=8"]]
    assert [each for each in parts if options_of(RUN + each) is None] == []
    parts += [["--id"], ["--id=a=b"], ["--id="], ["--"], ["n1"], ["--join=1"], ["--status-every=0"], ["--supervised=x"]]
    for first, second in product(parts, repeat=2):
        if (options := options_of(RUN + first + second)) is not None:
            command.main(first + second, standalone_mode=False)
            assert defaults | options == calls.pop(), first + second


@pytest.mark.processes
def test_node_starts_without_typer(tmp_path: Path) -> None:
    """The node gets as far as its log file."""
    (tmp_path / "c.yaml").write_text("nodes: [{id: n1, peer: 'ipc://p', client: 'ipc://c', events: 'ipc://e'}]")
    program = "import sys, zraft.cli.main\ntry: zraft.cli.main.run()\nfinally: print(*sys.modules)"
    loaded = python("-c", program, *RUN, "--config", "c.yaml", "--log-file", "no/log", cwd=tmp_path).stdout.split()
    assert "zraft.node.server" in loaded and not {"typer", "click", "pydantic"}.intersection(loaded)
