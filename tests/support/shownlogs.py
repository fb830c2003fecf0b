"""The logs of the tutorial's scene, as ``zraft log show`` has them, and their comparison with the boxes of a view."""

import io
import json
from contextlib import redirect_stdout

from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster
from zraft.cli import commands


def log_of(cluster: Cluster, node: str) -> dict[int, dict]:
    """Run the command in this process: on a slow host, the logs would grow while Python starts for each node."""
    with redirect_stdout(io.StringIO()) as output:
        assert commands.run(["log", "show", node, "--json", "--config", str(cluster.file), "--timeout", "30"]) == 0
    return {each["index"]: each for each in json.loads(output.getvalue())}


def cut_off_with_a_lost_entry(cluster: Cluster, do) -> tuple[str, int]:
    """Cut off the leader during writes; return it, and the index at which the others have committed another entry.

    `do` takes a node and ``isolate`` or ``reconnect``. If the last put has reached the others before the cut, they
    commit it, and nothing is lost. Then the cut is repeated with their leader.
    """

    def attempt():
        old = cluster.await_leader(len(cluster.config.nodes))
        do(old.node, "isolate")
        new = cluster.led(old)
        index, *_ = eventually(
            "the others commit in a newer term",
            lambda: [at for at, x in log_of(cluster, new.node).items() if x["term"] > old.term and x["applied"]],
        )
        if index in log_of(cluster, old.node):
            return old.node, index
        do(old.node, "reconnect")
        return None

    return eventually("a leader is cut off with an entry that the others lack", attempt)


def await_same_as_log_show(cluster: Cluster, nodes, boxes) -> None:
    """Wait until `boxes()` has, in each column that it shows, just what each node's log has; and the end of each log."""

    def agree():
        logs = {node: log_of(cluster, node) for node in nodes}
        shown = boxes()
        columns = {index for row in shown.values() for index in row} | {max(log) for log in logs.values()}
        wanted = {
            node: {index: (log[index]["term"], log[index]["applied"]) for index in columns & log.keys()}
            for node, log in logs.items()
        }
        print(shown, wanted, sep="\n")
        return shown == wanted

    eventually("the boxes are the entries of zraft log show", agree)
