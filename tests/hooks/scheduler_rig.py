"""A `HookScheduler` for node n1 of three, at a time that the test chooses."""

from typing import Any

from zraft.config.job.definition import Mode
from zraft.hooks.deciding.lifecycle import NodeRole
from zraft.hooks.deciding.scheduler import HookScheduler
from zraft.hooks.guard.protocol import REPORTS
from zraft.hooks.programs import HookSettings, Program
from zraft.hooks.running.guard_reports import GuardReport, decode
from zraft.raft.types import Role
from zraft.wire.event_types import HookEvent

BOTH = {"leader": Program(("/hooks/lead",)), "follower": Program(("/hooks/follow", "-v"), 60_000)}
BASE_ENV = {
    "PATH": "/bin",
    "HOME": "/root",
    "USER": "u",
    "LOGNAME": "u",
    "LANG": "C.UTF-8",
    "LC_TIME": "de_DE",
    "TZ": "UTC",
    "TMPDIR": "/tmp",
    "SECRET": "x",
    "LD_PRELOAD": "/evil.so",
    "ZRAFT_TERM": "99",
    "ZRAFT_HOOKS_LEADER": "/hooks/lead",
}


def guard_report(message: dict[str, Any]) -> GuardReport:
    """Return the struct for a report, in which a test may leave out or add what does not matter."""
    defaults = {"exited": {"duration_ms": 1}, "ended": {"duration_ms": 1}, "output": {"stream": "stdout"}}
    fields = {name: value for name, value in message.items() if name in ("kind", *REPORTS[message["kind"]])}
    return decode(defaults.get(message["kind"], {}) | fields)


class Hooks(HookScheduler):
    """A scheduler at a time of the test's choosing."""

    now_ms = 0.0

    def observe_now(self, standing: NodeRole) -> list[dict[str, Any]]:
        """Let the scheduler observe a role at the present time."""
        return self.observe(standing, self.now_ms)

    def report_now(self, **report: Any) -> HookEvent | None:
        """Give the scheduler a report of the guard at the present time."""
        return self.reported(guard_report(report), self.now_ms)

    def ended(self, seq: int, exit_code: int | None = 0, reason: str = "exit") -> None:
        """Hear that a run has ended."""
        signal = 15 if exit_code is None else None
        assert self.report_now(
            kind="ended", seq=seq, exit_code=exit_code, signal=signal, duration_ms=1, reason=reason, late_ms=0
        )


def scheduler(programs: dict[str, Program] = BOTH, **changed: Any) -> Hooks:
    settings = {
        "node": "n1",
        "cluster": "demo",
        "programs": programs,
        "grace_ms": 5_000,
        "base_env": BASE_ENV,
        "config_path": "/etc/zraft.yaml",
        "endpoints": {"n1": "tcp://h1:1", "n2": "tcp://h2:1"},
        "cwd": "/srv",
    }
    return Hooks(HookSettings(**(settings | changed)))


def following(term: int, leader: str | None = None, reason: str = "higher_term") -> NodeRole:
    return NodeRole(Role.FOLLOWER, term, leader, False, 7, reason)


def established(term: int, reason: str = "election") -> NodeRole:
    """Return the standing of a leader with the script lease."""
    return NodeRole(Role.LEADER, term, "n1", True, 8, reason, holds_lease=True)


def told(orders: list[dict[str, Any]]) -> list[str]:
    """Return the orders as words: ``follower@3 shutdown``."""
    return [
        f"{order['event']}@{order['env']['ZRAFT_TERM']} {order['env']['ZRAFT_REASON']}"
        if order["kind"] == "run"
        else order["kind"]
        for order in orders
    ]


def history(hooks: Hooks, *standings: NodeRole) -> list[str]:
    return [word for standing in standings for word in told(hooks.observe_now(standing))]


def cleaned(hooks: Hooks) -> Hooks:
    """Let the `follower` run of the start end."""
    history(hooks, following(0))
    hooks.ended(1)
    return hooks


def serving(**changed):
    """Return a scheduler whose service has started, as run 2."""
    hooks = cleaned(scheduler(BOTH | {"leader": Program(("/job",), mode=Mode.SERVICE, **changed)}))
    assert history(hooks, established(1)) == ["leader@1 election"]
    hooks.report_now(kind="started", seq=2, pid=1)
    return hooks


def exits(hooks, seq, after_ms, code=0, reason="exit"):
    hooks.now_ms += after_ms
    hooks.report_now(kind="ended", seq=seq, exit_code=code, signal=None, duration_ms=after_ms, reason=reason)


def restart(hooks):
    """Check that the service starts again, and nothing else does; return the number of its run."""
    (order,) = hooks.observe_now(established(1))
    assert told([order]) == ["leader@1 restart"]
    hooks.report_now(kind="started", seq=order["seq"], pid=1)
    return order["seq"]


def hook_event(state, event="leader", **fields):
    """Return a `hook` event about the first run of a script."""
    return HookEvent(**{"hook": f"/{event}", "seq": 1, "term": 3} | fields, event=event, state=state)
