"""Below the role ``read``, nothing shows the arguments of commands: not the log, the status or the events."""

import pytest

from tests.keys.keyed_cluster import call, keyed_cluster
from tests.keys.vault import Plain, Vault
from tests.support.awaiting import PATIENCE_S, eventually
from zraft.errors import MachineFailed
from zraft.machines.catalog import commands as catalog
from zraft.machines.registry import size_describers
from zraft.machines.replicated.adapter import Adapter
from zraft.wire.requests import BackupRequest, Outcome, PastEvents, RecentEvents, StatusRequest

PASSWORD = "hunter2"
SIZES = "store(name: 3 B, password: 8 B)"


def test_describers_show_names_and_sizes() -> None:
    vault = Adapter(Vault)
    describers = size_describers({"vault": vault, "plain": Plain()})
    assert describers["vault"](vault.interface.methods["store"].encode(("db", PASSWORD), {})) == SIZES
    assert describers["vault"](PASSWORD.encode()) == "7 B, describe() failed: InvalidRequest"
    assert describers["plain"](PASSWORD.encode()) == "..(7 B)"
    unchanged = dict.fromkeys(catalog.ChangeBroker.__struct_fields__)
    change = catalog.encode(catalog.ChangeBroker(**unchanged | {"key": catalog.BrokerKey(1), "status": "FENCED"}))
    assert describers["catalog"](change) == "change broker 1: status=..(7 B)"


@pytest.mark.processes
def test_monitor_key_learns_no_argument() -> None:
    with keyed_cluster(
        machines={"vault": "tests.keys.vault:Vault", "plain": "tests.keys.vault:Plain"},
        log={"level": "DEBUG"},
        storage={"snapshot_bytes": 1_024},
        comparison={"every_ms": 500},
    ) as cluster:
        leader, vault = cluster.leader, cluster.admin.machine(Vault)
        monitor, reader = (cluster.channel(cluster.keyring(cluster.pair(role)[1])) for role in ("monitor", "read"))
        admin = cluster.channel(cluster.keyring(cluster.secret))
        cluster.admin.command("plain", PASSWORD.encode())
        cluster.admin.kv.put(
            "filler", bytes(100_000)
        )  # An earlier snapshot stretches the period to a multiple of its size.
        vault.store("db", PASSWORD)
        with pytest.raises(MachineFailed):
            vault.fail(PASSWORD)
        vault.check(PASSWORD, 0.8)
        eventually("the backup fails", lambda: call(admin, BackupRequest(0, 1)).outcome == Outcome.INVALID)
        # The backup's line says "cannot write its snapshot" too. Only the node's own snapshot sets the warning.
        wanted = ("failed: KeyError", "for the query check(", "a leader refuses commands", "is incomplete", "INVALID")

        def is_logged() -> bool:
            lines = [line for line in cluster.output(leader).splitlines() if PASSWORD in line]
            return all(any(each in line for line in lines) for each in wanted)

        eventually(lambda: f"the log file has the values:\n{cluster.output(leader)}", is_logged, PATIENCE_S)
        for channel in (reader, admin):
            status = call(channel, StatusRequest(0, 100)).result
            assert f"store(name='db', password='{PASSWORD}')" in str(status["log"])
            assert sum(PASSWORD in each for each in status["warnings"]) == 2
        status = call(monitor, StatusRequest(0, 100)).result
        assert SIZES in str(status["log"]) and "plain ..(7 B)" in str(status["log"])
        assert "check(password: 8 B, seconds: 9 B)" in str(status["warnings"])
        events = str(call(monitor, RecentEvents(0, 10_000)).result)
        assert [each for each in (SIZES, *wanted) if each not in events] == []
        assert PASSWORD not in f"{status}{events}{call(monitor, PastEvents(0)).result}"
