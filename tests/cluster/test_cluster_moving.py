"""`zraft member move` on a stopped host."""

from pathlib import Path

import pytest

from tests.support.ports import free_ports_in_a_row
from zraft import config
from zraft.cluster import moving
from zraft.config.members import read_orders, write_members


@pytest.mark.medium
def test_second_move_keeps_the_orders_of_the_first(tmp_path: Path) -> None:
    port, file = free_ports_in_a_row(3), tmp_path / "cluster.yaml"
    old = moving.read_moves([f"{node}=tcp://127.0.1.{ord(node)}:{port}" for node in "abc"])
    new = moving.read_moves([f"{node}=tcp://127.0.2.{ord(node)}:{port}" for node in "bc"])
    own = f'id: a, peer: "{old["a"].peer}", client: "{old["a"].client}", events: "{old["a"].events}", join: true'
    file.write_text(f"membership: {{file: members.json}}\nnodes:\n  - {{{own}}}\n")
    settings = config.load(file, env={"ZRAFT_SECURITY_PLAIN_TEXT": "true"})
    write_members(settings, old)
    for node, to in new.items():
        list(moving.order(settings, {node: to}, {}))
    assert {node: order.to for node, order in read_orders(settings).items()} == new
