"""The page "In place of etcd" works as written, and states the limits of the code."""

import subprocess
import sys

import pytest

from tests.etcd.etcd_rig import OF_ETCDCTL, Served, needs_etcdctl
from tests.support.manual import PAGE_OF, blocks
from zraft.client import watches
from zraft.gateway import budget
from zraft.gateway.etcd import api, http2, maintenance, over_grpc, watch

PAGE = " ".join(PAGE_OF["etcd"].read_text().split())


@pytest.mark.processes
@needs_etcdctl
def test_commands_of_the_page(three: Served) -> None:
    (commands,) = [block for block in blocks("sh") if "ETCDCTL_ENDPOINTS" in block]
    for port, address in enumerate(three.addresses.values(), 2379):
        commands = commands.replace(f"127.0.0.1:{port}", address.replace("127.0.0.1", "localhost"))
    script = f'zraft() {{ {sys.executable} -m zraft "$@"; }}\n{commands}'
    environment = three.clusters.environment | OF_ETCDCTL
    done = subprocess.run(
        ["sh", "-ec", script], cwd=three.clusters.place, env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done
    assert all(text in done.stdout for text in ("IS LEADER", "\nmine\n", '"value":"aGVsbG8="', "restored cluster"))


def test_limits_of_the_page_are_those_of_the_code() -> None:
    for text in (
        f"| a request | {api.REQUEST_BYTES_MAX / (1 << 20):g} MiB",
        f"| {api.CALLS_MAX:,}, with {api.CALLS_BYTES_MAX >> 20} MiB",
        f"an election | {api.STREAMS_MAX:,} |",
        f"one connection | {http2.STREAMS_PER_CONNECTION_MAX:,};",
        f"a message over {over_grpc.MESSAGE_BYTES_MAX >> 20} MiB",
        f"| {budget.ANSWERS_BYTES_MAX >> 20} MiB together",
        f"| watches | {watch.WATCHES_MAX:,} |",
        f"| snapshots at a time | {api.SNAPSHOTS_MAX} |",
        f"keeps {watches.BEHIND_BYTES_MAX >> 20} MiB or {watches.BEHIND_MAX:,} changes",
        f"comes every {watch.NOTIFY_S:g} s",
        f"Over {maintenance.SPOOLED_BYTES_MAX >> 20} MiB",
    ):
        assert text in PAGE
