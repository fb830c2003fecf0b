"""The checks that may find a planted bug: parts of the test suite, and the simulator. Each runs for a limited time."""

import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

CPU_S = 400
"""Limit of processor time for one check. If it is exceeded, the check has not found the bug."""
WALL_S = 800
"""Limit of real time for one check, long enough for a busy machine."""
BUDGET_S = 90
"""The simulator starts no more simulations after this time."""
TEST_S = 60
"""Limit for one test. It finds bugs that make a test hang."""
HISTORIES = 100
"""Number of random histories of Raft cores."""
POWER_OFF_SEEDS = 60
"""Number of simulated clusters with a power-off hook."""
_FAILED = re.compile(r"^(?:FAILED|ERROR) (tests/\S+\.py(?:::\w+)*::(?:test|runTest).*?)(?: - (.*))?$", re.MULTILINE)
"""A file or class that cannot be collected does not match, since none of its tests has run.

The test of one of Hypothesis's state machines is called ``runTest``.
"""
_HISTORY = re.compile(r"test_random_history\[(\d+)\]")
_SEED = re.compile(r"^seed (\d+) fails, the (\d+)th: (.*)\n(.*)$", re.MULTILINE)


class Finding(NamedTuple):
    """How a check found a bug."""

    where: str
    """The test, or the seed."""
    why: str
    """The error message."""
    seeds: int | None
    """Number of seeds until it was found; None for a test without seeds."""
    replay: str
    """Command that reproduces the failure, in a copy with the bug."""


class Verdict(NamedTuple):
    """How a check ended."""

    check: str
    finding: Finding | None
    took_s: float
    trouble: str = ""
    """Why the check has no result: it exceeded a limit, or could not run."""


class Check(NamedTuple):
    """A command, and a function that finds a failure in its output."""

    command: list[str]
    read: Callable[[str], Finding | None]
    environment: dict[str, str] = {}  # noqa: RUF012 - a named tuple's default, never changed


def _pytest(*arguments: str) -> list[str]:
    options = ["-x", "-q", "--tb=no", "-p", "no:cacheprovider", f"--timeout={TEST_S}", "--hypothesis-profile=planted"]
    return [sys.executable, "-m", "pytest", *options, *arguments]


def _failed_test(output: str) -> Finding | None:
    match = _FAILED.search(output)
    if match is None:
        return None
    test, why = match[1], match[2] or ""
    history = _HISTORY.search(test)
    if history is None:
        return Finding(test, why, None, f"python -m pytest '{test}'")
    seed = int(history[1])
    return Finding(f"history {seed}", why, seed + 1, f"ZRAFT_SEED={seed} python -m pytest {test.split('::')[0]}")


def _failed_power_off_seed(output: str) -> Finding | None:
    finding = _failed_test(output)
    return None if finding is None else finding._replace(replay=f"ZRAFT_SEEDS={POWER_OFF_SEEDS} {finding.replay}")


def _failed_seed(output: str) -> Finding | None:
    match = _SEED.search(output)
    if match is None:
        return None
    return Finding(f"seed {match[1]}", match[3], int(match[2]), match[4])


_HISTORIES = "tests/raft/test_raft_schedules.py"
CHECKS = {
    "scenarios": Check(_pytest("tests/raft", "tests/project/test_paper.py", f"--ignore={_HISTORIES}"), _failed_test),
    "service": Check(
        _pytest(
            "tests/hooks/test_hooks_run_queue.py",
            "tests/hooks/test_hooks_executor.py",
            "tests/hooks/test_hooks_scheduler.py",
            "tests/replica/job/test_replica_service.py",
        ),
        _failed_test,
    ),
    "readiness": Check(
        _pytest(
            "tests/wire/test_wire_readiness.py",
            "tests/replica/job/test_replica_readiness.py",
            "tests/simulation/test_simulation_jobs.py",
        ),
        _failed_test,
    ),
    "job": Check(_pytest("tests/job/test_job_flags.py", "tests/replica/job/test_replica_restart.py"), _failed_test),
    "pair-restart": Check(
        _pytest(
            "tests/replica/job/test_replica_pair_restart.py",
            *(f"tests/hooks/test_hooks_{each}.py" for each in ("daemons", "failed_start", "last_cleanup")),
            "-m",
            "not processes",
        ),
        _failed_test,
    ),
    "late-output": Check(_pytest("tests/hooks/test_hooks_late_output.py", "-m", "not processes"), _failed_test),
    "events": Check(
        _pytest("tests/monitor/test_monitor_exits.py", "tests/hooks/test_hooks_previous_runs.py"), _failed_test
    ),
    "screens": Check(
        _pytest(*(f"tests/screens/test_screens_{each}.py" for each in ("status", "cluster_up"))),
        _failed_test,
    ),
    "removal": Check(
        _pytest(
            "tests/simulation/test_simulation_commands.py",
            "tests/replica/membership/test_replica_pilot.py",
            "-k",
            "commands or deadline",
        ),
        _failed_test,
    ),
    "node": Check(_pytest("tests/hooks/test_hooks_previous_runs.py", "tests/node/test_node_guard.py"), _failed_test),
    "recycling": Check(
        _pytest("tests/hooks/test_hooks_recycling.py", "tests/simulation/test_simulation_recycling.py", "-m", "quick"),
        _failed_test,
    ),
    "restarts": Check(
        _pytest(
            "tests/hooks/test_hooks_restart_policy.py",
            "tests/hooks/test_hooks_lifecycle.py",
            "tests/simulation/test_simulation_jobs.py",
            "-k",
            "not drawn_job",
        ),
        _failed_test,
    ),
    "deployments": Check(
        _pytest(
            *(f"tests/hooks/test_hooks_{each}.py" for each in ("preflight", "probes", "watchdog", "rereading")),
            "tests/job/test_job_shell.py",
            "tests/replica/job/test_replica_restart.py",
        ),
        _failed_test,
    ),
    "snapshots": Check(_pytest("tests/storage/test_storage_snapshots.py"), _failed_test),
    "quiet": Check(_pytest("tests/replica/test_replica_quiet.py", "-k", "not forgotten"), _failed_test),
    "holder-finish": Check(_pytest("tests/hooks/test_hooks_holder_finish.py"), _failed_test),
    "script-end": Check(_pytest("tests/hooks/test_hooks_guard.py", "-k", "sigterm or sigkill"), _failed_test),
    "rest": Check(
        _pytest("tests/hooks/test_hooks_recoveries.py", "tests/replica/job/test_replica_rest.py"), _failed_test
    ),
    "script-lease": Check(
        _pytest(*(f"tests/replica/job/test_replica_{each}.py" for each in ("lease_holder", "lease_holder_histories"))),
        _failed_test,
    ),
    "slow-disks": Check(_pytest("tests/replica/test_replica_slow_disks.py"), _failed_test),
    "slow-simulation": Check(_pytest("tests/simulation/test_simulation_liveness.py"), _failed_test),
    "histories": Check(_pytest(_HISTORIES), _failed_test, {"ZRAFT_SEEDS": str(HISTORIES)}),
    "expiry": Check(
        _pytest("tests/replica/requests/test_replica_expiry_model.py", "tests/replica/requests/test_replica_expiry.py"),
        _failed_test,
    ),
    "pending": Check(
        _pytest(
            "tests/replica/requests/test_replica_pending_model.py", "tests/replica/requests/test_replica_limits.py"
        ),
        _failed_test,
    ),
    "schemas": Check(_pytest("tests/replicated/test_replicated_editions.py"), _failed_test),
    "addresses": Check(_pytest("tests/node/network/test_node_transport_addressees.py"), _failed_test),
    "comparison": Check(_pytest("tests/replica/divergence/test_replica_comparison.py"), _failed_test),
    "verdict": Check(_pytest("tests/replica/test_replica_verdict.py"), _failed_test),
    "classes": Check(
        _pytest(
            "tests/replica/test_replica_query_time.py", "tests/replica/divergence/test_replica_automatic_comparison.py"
        ),
        _failed_test,
    ),
    "copies": Check(
        _pytest("tests/simulation/test_simulation_moves.py", "tests/simulation/test_simulation_copies.py"), _failed_test
    ),
    "disasters": Check(
        _pytest(
            "tests/simulation/test_simulation_disasters.py",
            "tests/replica/test_replica_commit_record.py",
            "tests/machines/test_machines_leap.py",
            "tests/cluster/test_cluster_moving.py",
        ),
        _failed_test,
    ),
    "wipes": Check(_pytest("tests/simulation/test_simulation_wipes.py", "-k", "emptied_majorities"), _failed_test),
    "planned-stop": Check(_pytest("tests/replica/job/test_replica_planned_stop.py"), _failed_test),
    "finish-order": Check(_pytest("tests/hooks/test_hooks_finish.py"), _failed_test),
    "parts": Check(
        _pytest("tests/replica/test_replica_parts.py", "tests/replica/membership/test_replica_generation_rule.py"),
        _failed_test,
    ),
    "paused-check": Check(_pytest("tests/replica/job/test_replica_pause.py"), _failed_test),
    "parking": Check(_pytest("tests/hooks/test_hooks_parking.py"), _failed_test),
    "generations": Check(
        _pytest("tests/replica/membership/test_replica_generations.py", "tests/replica/test_replica_commit_record.py"),
        _failed_test,
    ),
    "cleanup": Check(_pytest("tests/hooks/test_hooks_script_lease.py"), _failed_test),
    "failed-follower": Check(
        _pytest(
            "tests/hooks/test_hooks_failed_follower.py",
            "tests/screens/test_screens_failed_follower.py",
            "tests/replica/job/test_replica_service.py",
        ),
        _failed_test,
    ),
    "cleanups": Check(
        _pytest(
            "tests/hooks/test_hooks_pending_cleanups.py",
            "tests/job/test_job_stop_rules.py",
            "tests/job/test_job_stop_command.py",
            "tests/cluster/test_cluster_pending_cleanups.py",
        ),
        _failed_test,
    ),
    "pairs": Check(_pytest("tests/job/test_job_pairs.py", "-k", "crash"), _failed_test),
    "keys": Check(_pytest("tests/replica/requests/test_replica_access.py"), _failed_test),
    "lockguard": Check(_pytest("tests/coordination/test_coordination_guard.py"), _failed_test),
    "growth": Check(_pytest("tests/replica/test_replica_growth.py"), _failed_test),
    "applying": Check(
        _pytest(
            "tests/replica/test_replica_budget.py",
            "tests/replica/membership/test_replica_moves.py",
            "tests/replica/test_replica_news_in_time.py",
        ),
        _failed_test,
    ),
    "levels": Check(_pytest("tests/replica/upgrades"), _failed_test),
    "replica": Check(_pytest("tests/replica", "-m", "not thorough"), _failed_test),
    "storage": Check(_pytest("tests/storage"), _failed_test),
    "hooks": Check(_pytest("tests/hooks", "-m", "not alone"), _failed_test),
    "health": Check(_pytest("tests/hooks/test_hooks_health.py"), _failed_test),
    "registration": Check(_pytest("tests/replica/test_replica_registration.py"), _failed_test),
    "failed-start": Check(
        _pytest(
            "tests/hooks/test_hooks_failed_start.py",
            "tests/replica/job/test_replica_daemon_restart.py",
        ),
        _failed_test,
    ),
    "stop-proof": Check(_pytest("tests/replica/job/test_replica_job_stop.py"), _failed_test),
    "power-off-rules": Check(
        _pytest("tests/hooks/test_hooks_clean_stop.py", "tests/replica/job/test_replica_power_off.py"), _failed_test
    ),
    "simulated-stops": Check(_pytest("tests/simulation/test_simulation_stops.py"), _failed_test),
    "simulated-long-stops": Check(_pytest("tests/simulation/test_simulation_long_stops.py"), _failed_test),
    "simulated-power-off": Check(
        _pytest("tests/simulation/test_simulation_power_off.py", "-k", "invariants"),
        _failed_power_off_seed,
        {"ZRAFT_SEEDS": str(POWER_OFF_SEEDS)},
    ),
    "simulated-reloads": Check(
        _pytest("tests/simulation/test_simulation_reloads.py", "-k", "invariants"), _failed_test
    ),
    "long-stop-overlaps": Check(_pytest("tests/promises/test_promises_overlaps.py", "-k", "long_stops"), _failed_test),
    "simulated-rest": Check(_pytest("tests/simulation/test_simulation_rest.py"), _failed_test),
    "explorer": Check(  # On a slow host, a search outlasts TEST_S, and that must not count as finding a bug.
        _pytest("tests/explorer/test_explorer.py", "-k", "not shortest", "--timeout=0"), _failed_test
    ),
    "explored-power-off": Check(
        _pytest("tests/explorer/test_explorer.py", "-k", "short_form and block", "--timeout=0"),
        _failed_test,
    ),
    "explored-daemon": Check(
        _pytest(
            "tests/explorer/test_explorer.py", "-k", "outlasts or blocks_until or short_form and any", "--timeout=0"
        ),
        _failed_test,
    ),
    "explored-interruption": Check(
        _pytest("tests/explorer/test_explorer.py", "-k", "short_form and wait", "--timeout=0"),
        _failed_test,
    ),
    "explored-reload": Check(
        _pytest("tests/explorer/test_explorer_reloads.py", "-k", "not planted", "--timeout=0"), _failed_test
    ),
    "simulator": Check([sys.executable, "tests/planted/planted_simulator.py", str(BUDGET_S)], _failed_seed),
}
"""By name, the cheapest first."""
_running: set[int] = set()
"""Process groups of the running checks."""
_ending = threading.Event()
"""Set when no more checks may start."""


def run(name: str, tree: Path) -> Verdict:
    """Run a check on a copy of the project, within its limits."""
    check = CHECKS[name]
    if _ending.is_set():
        return Verdict(name, None, 0.0, "stopped")
    output, code, took_s = _output(check, tree)
    finding = check.read(output)
    if finding is None and code:
        return Verdict(name, None, took_s, _trouble(output, code))
    return Verdict(name, finding, took_s)


def _output(check: Check, tree: Path) -> tuple[str, int, float]:
    """Run a command. Return its output, exit code and processor time."""
    limited = ["sh", "-c", f'ulimit -t {CPU_S}; exec "$@"', "sh", *check.command]
    environment = {**os.environ, "PYTHONPATH": str(tree), **check.environment}
    with tempfile.TemporaryFile("w+") as printed:
        process = subprocess.Popen(
            limited,
            cwd=tree,
            env=environment,
            stdout=printed,
            stderr=subprocess.STDOUT,
            start_new_session=True,  # Its child processes then end with it.
        )
        alarm = threading.Timer(WALL_S, os.killpg, (process.pid, signal.SIGKILL))
        alarm.start()
        _running.add(process.pid)
        _, status, used = os.wait4(process.pid, 0)
        _running.remove(process.pid)
        alarm.cancel()
        process.returncode = os.waitstatus_to_exitcode(status)
        printed.seek(0)
        return printed.read(), process.returncode, used.ru_utime + used.ru_stime


def end_all() -> None:
    """Stop all running checks, and start no more."""
    _ending.set()
    for pid in list(_running):
        os.killpg(pid, signal.SIGKILL)


def _trouble(output: str, code: int) -> str:
    if code < 0:
        return f"ended by {signal.Signals(-code).name} at its limit"
    return f"exit code {code}: {' '.join(output.split()[-20:])}"
