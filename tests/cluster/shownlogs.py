"""Compares the boxes of a view with ``zraft log show``."""

import json

from tests.awaiting import eventually
from tests.cluster.cluster_rig import Cluster


def log_of(cluster: Cluster, node: str) -> dict[int, dict]:
    return {each["index"]: each for each in json.loads(cluster.run("log", "show", node, "--json").stdout)}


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
