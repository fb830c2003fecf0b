"""What a managed service must do under any real manager, on three nodes of one machine.

A test module inherits `Trials`, and has the fixture `site`, with a cluster that all its tests share.
"""

import json
import time
from abc import ABC, abstractmethod
from pathlib import Path

import pytest

from tests.support.awaiting import eventually
from tests.support.executables import write_script

SERVICE = """
cd "${0%/*}"
exec 9> lock
flock -n 9 || echo "$1" >> overlaps
read -r kind < kind
case $kind in
  stubborn) trap 'echo "$1" >> signals' TERM ;;
  *) trap exit TERM ;;
esac
[ "$kind" = master ] && sleep 600 &
[ "$kind" = wrapper ] && (trap 'sleep 1; touch saved; exit' TERM; while :; do sleep 0.1; done) &
echo "$1" >> starts
[ "$kind" = redis ] && exec redis-server --port 0 --unixsocket "$1.sock" --save "3600 1"
[ "$kind" = broken-$1 ] && exit 1
while :; do sleep 0.1 9>&-; done
"""
"""A copy and its workers hold a lock, so the next copy notices any of them. The file ``kind`` says how it behaves.

The short sleep holds none, since supervisord's own restart of a killed copy does not wait for it.
"""
KEYS = 100
SAVING_S = 12


class Site(ABC):
    """A cluster whose job is `SERVICE`, with a service ``app-NODE`` of the manager for each node."""

    def __init__(self, place: Path) -> None:
        self.place = place
        write_script(place / "service", SERVICE)
        (place / "kind").write_text("plain\n")
        for name in ("starts", "overlaps", "signals"):
            (place / name).touch()

    @abstractmethod
    def run(self, commands: str) -> str:
        """Run commands of the shell in `place`, which must succeed; return what they print."""

    @abstractmethod
    def pid(self, node: str) -> int:
        """Return the main process of a node's service, as the manager gives it; 0 if there is none."""

    @abstractmethod
    def start_job(self, *, restarts: bool) -> str:
        """Start the stopped job, with or without the manager's own restarts; return its node."""

    def lines(self, name: str) -> list[str]:
        return (self.place / name).read_text().split()

    def job(self) -> dict:
        return json.loads(self.run("zraft job status --json 2> /dev/null || true"))

    def settled(self, after_starts: int = 0) -> str:
        """Wait until there is a further start, which zraft and the manager know; return the node that has the service."""
        eventually("the service starts", lambda: len(self.lines("starts")) > after_starts, 90)

        def holder() -> str | None:
            node = self.lines("starts")[-1]
            return node if self.job()["node"] == node and self.pid(node) else None

        return eventually(lambda: self.run("zraft status || true"), holder, 90, pause_s=0.5)

    def begin(self, kind: str, *, restarts: bool = False) -> str:
        """Start a new run of the job, with a service of this kind; return its node."""
        self.run("zraft job stop")
        (self.place / "kind").write_text(f"{kind}\n")
        for name in ("starts", "signals"):
            (self.place / name).write_text("")
        return self.start_job(restarts=restarts)

    def start_and_await_health(self) -> str:
        self.run("zraft job start")
        is_well = "zraft status --strict > status.txt 2>&1 && echo yes || true"
        eventually((self.place / "status.txt").read_text, lambda: self.run(is_well), 90, pause_s=0.5)
        return self.settled()

    def after(self, commands: str) -> str:
        """Run commands that lead to another start; return the node that has the service then."""
        starts = len(self.lines("starts"))
        self.run(commands)
        return self.settled(starts)

    def run_of_job(self) -> str:
        """Return the pid of the job's own process, which differs for each run."""
        return self.run(
            'for p in $(pgrep -f "[r]un (docker|supervisord):app-"); do'
            ' [ "$(readlink /proc/$p/cwd)" != "$(pwd -P)" ] || echo $p; done'
        )

    def refusal(self, flags: str) -> str:
        return self.run(f"if zraft job set {flags} 2>&1; then false; fi")


def standby_of(node: str) -> str:
    return "n2" if node == "n1" else "n1"


class Trials:
    @pytest.fixture(autouse=True)
    def _one_copy(self, site):
        (site.place / "overlaps").write_text("")
        yield
        assert not (overlaps := site.lines("overlaps")), f"a second copy has started on {overlaps}"

    def test_planned_move_lets_redis_save_all_keys(self, site):
        old = site.begin("redis")
        site.run(f"""
            until redis-cli -s {old}.sock ping; do sleep 0.1; done
            seq {KEYS} | sed 's/.*/set key& value/' | redis-cli -s {old}.sock
            redis-cli -s {old}.sock config set rdb-key-save-delay {SAVING_S * 1_000_000 // KEYS}
        """)
        began = time.time()
        new = site.after(f"zraft leader --transfer {standby_of(old)}")
        assert (site.place / "dump.rdb").stat().st_mtime - began >= SAVING_S
        assert new == standby_of(old)
        eventually(
            "the next copy has all keys", lambda: site.run(f"redis-cli -s {new}.sock dbsize || true") == f"{KEYS}\n"
        )

    @pytest.mark.parametrize("restarts", [False, True])
    def test_partition_kills_a_service_that_ignores_sigterm(self, site, restarts):
        old = site.begin("stubborn", restarts=restarts)
        site.run(f"zraft cluster isolate {old}")
        try:
            eventually("the next copy starts", lambda: len(site.lines("starts")) > 1)
            assert site.pid(old) == 0
        finally:
            site.run("zraft cluster heal")
        assert site.lines("starts") == [old, site.settled()]
        assert 1 <= site.lines("signals").count(old) <= 3, "one of the job, and at most two just before the kill"
        site.after(f"echo plain > kind; kill -9 {site.pid(site.lines('starts')[-1])}")

    @pytest.mark.parametrize("restarts", [False, True])
    def test_killed_node_is_replaced(self, site, restarts):
        old = site.begin("stubborn", restarts=restarts)
        pid = site.pid(old)
        new = site.after(f"echo plain > kind; zraft cluster kill {old}")
        assert site.pid(new) != pid
        assert site.lines("starts") == [old, new]

    def test_killed_service_is_replaced_with_its_workers(self, site):
        old = site.begin("master")
        first_run = site.run_of_job()
        site.after(f"kill -9 {site.pid(old)}")
        assert site.run_of_job() != first_run

    def test_only_the_third_restart_by_the_manager_ends_the_run(self, site):
        old = site.begin("plain", restarts=True)
        first_run = site.run_of_job()
        for _ in range(2):
            assert site.after(f"kill -9 {site.pid(old)}") == old
            assert site.run_of_job() == first_run
        site.run(f"kill -9 {site.pid(old)}")
        eventually("the job has another run", lambda: site.run_of_job() not in ("", first_run))
        site.settled()

    def test_service_that_cannot_start_moves_despite_the_restarts(self, site):
        old = site.begin("plain", restarts=True)
        site.run(f"echo broken-{old} > kind; kill -9 {site.pid(old)}")
        eventually("another node has the service", lambda: site.lines("starts")[-1] != old, 120)
        assert site.pid(old) == 0
        site.run("echo plain > kind")
