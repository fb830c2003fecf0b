"""Records all that `HookScheduler` returns, as plain values, so that two commits can be compared.

    python -m tests.hooks.safety_net FILE      writes one digest for each simulated seed and for each test
    diff BEFORE AFTER

It looks each answer up in the scheduler and in its parts, so the same file works while methods move.
"""

import hashlib
import sys
from enum import Enum
from pathlib import Path

import msgspec
import pytest

from tests.hooks.scheduler_rig import scheduler
from zraft.hooks.deciding.scheduler import HookScheduler
from zraft.simulation.plan import Recipe
from zraft.simulation.run import run

SEEDS = range(10)
TESTS = ["tests/hooks", "tests/replica/scripts", "tests/monitor/test_monitor_exits.py", "tests/job/test_job_state.py"]
CALLS = ("observe", "restart", "finish", "cut_stop_short", "stop", "reported", "wants_lease")
"""The methods whose results are recorded. The answers below are recorded after each of them."""
VALUES = ("check_context", "deadline", "lease_term", "is_cleaning", "can_finish", "cleanup_failure", "awaits_restart")


class Record:
    def __init__(self):
        self.lines = []
        self._digest = hashlib.sha256()
        self._count = 0

    def add(self, *values):
        self._digest.update(repr(plain(values)).encode())
        self._count += 1

    def close(self, name):
        if self._count:
            self.lines.append(f"{name} {self._count} {self._digest.hexdigest()[:16]}\n")
        self._digest = hashlib.sha256()
        self._count = 0

    def pytest_runtest_logfinish(self, nodeid):
        self.close(nodeid)


def plain(value):
    if isinstance(value, msgspec.Struct):
        return plain(msgspec.structs.asdict(value))
    if isinstance(value, dict):
        return sorted((key, plain(each)) for key, each in value.items())
    if isinstance(value, list | tuple):
        return [plain(each) for each in value]
    return value.value if isinstance(value, Enum) else value


def owner_of(scheduler, name):
    return next(each for each in (scheduler, *vars(scheduler).values()) if hasattr(each, name))


def recorded(record, name, method):
    def call(self, *arguments, **keywords):
        result = method(self, *arguments, **keywords)
        record.add(name, result)
        if name in CALLS:
            record.add([getattr(owner_of(self, each), each) for each in VALUES])
        return result

    return call


def main(file):
    record = Record()
    for name in CALLS:
        setattr(HookScheduler, name, recorded(record, name, getattr(HookScheduler, name)))
    for name in ("condition", "last_run", "take_transfer_request", "is_unproven", "is_reluctant"):
        kind = next(each for each in type(owner_of(scheduler(), name)).__mro__ if name in vars(each))
        setattr(kind, name, recorded(record, name, getattr(kind, name)))
    for seed in SEEDS:
        record.add(run(Recipe(seed).plan()).violation)
        record.close(f"seed {seed}")
    options = ["-q", "--tb=short", "-p", "no:cacheprovider", "--basetemp=/tmp/net", "-m", "quick and not processes"]
    code = pytest.main([*options, *TESTS], plugins=[record])
    Path(file).write_text("".join(record.lines))
    return code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
