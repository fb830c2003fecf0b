"""The page "PostgreSQL with Patroni" as written, with the real programs, through one failover."""

import glob
import shutil
import time

import pytest

from tests.promises.promises_bridge import needs_bridge
from tests.promises.promises_pages import WAIT_S, AddressRecord, Reader, await_verdict, blocks
from tests.support.awaiting import eventually
from tests.support.measuring import LIMIT_S, figures
from tests.support.networktools import needs_root_and

pytestmark = [
    pytest.mark.processes,
    pytest.mark.thorough,
    pytest.mark.timeout(LIMIT_S),
    needs_bridge,
    needs_root_and("patroni", "pg_lsclusters", "curl", untested="Patroni is"),
]
OWN_FILES = "for each in /run/postgresql /var/lib/postgresql; do mount -t tmpfs -o uid=postgres none $each; done"


def start_patroni(host):
    (text,) = blocks("patroni", "yaml")
    text = text.replace("name: a", f"name: {host.name}").replace("10.0.0.1:", f"{host.address}:")
    text = text.replace("/usr/lib/postgresql/15/bin", max(glob.glob("/usr/lib/postgresql/*/bin")))
    host.run("sh", "-ec", f"{OWN_FILES}; cat > /var/lib/postgresql/patroni.yml", given=text)
    as_postgres = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", "--reset-env", "env", "-C", "/")
    host.start(*as_postgres, shutil.which("patroni"), "/var/lib/postgresql/patroni.yml")


def sql(client, text, address="10.0.0.100"):
    target = f"host={address} user=postgres password=PASSWORD connect_timeout=2"
    return client.run("psql", "-XAtq", target, "-c", text, code=None).strip()


def test_address_follows_the_primary_through_a_failover(bridge):
    a, b, c = map(bridge.machine, "abc")
    record = AddressRecord(bridge, "10.0.0.100")
    Reader(a, b, c).follow(*blocks("patroni", "sh"))
    await_verdict(c, "FAILING")
    as_nobody = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")
    assert "does not trust the account nobody" in a.run(*as_nobody, "curl", "-qs", "127.0.0.1:2379/kv/x")
    try:
        start_patroni(a)
        eventually("a takes writes", lambda: not sql(c, "create table t as select 42 as x"), WAIT_S)
        start_patroni(b)
        eventually("b has the row", lambda: sql(c, "select x from t", b.address) == "42", WAIT_S)
        await_verdict(c, "OK")
        assert "Floating IP: 10.0.0.100 on a" in (status := c.zraft("status")) and "warning" not in status
        a.power_off()
        began = time.monotonic()
        eventually("b takes writes", lambda: sql(c, "insert into t values (43) returning x") == "43", 2 * WAIT_S)
        figures("patroni", f"writes resume {time.monotonic() - began:.0f} s after a power-off")
        assert sql(c, "select min(x) from t") == "42" and record.arrivals()
        await_verdict(c, "DEGRADED", "a is unreachable")
    finally:
        for host in (a, b):
            host.power_off()
        print(a.output[-6_000:])
