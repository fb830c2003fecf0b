"""The definitions of a ready run and of a crash loop."""

import pytest

from zraft.wire.readiness import Course, Crashes, Evidence, Readiness, readiness_of


@pytest.mark.parametrize(
    ("run", "state"),
    [
        (Evidence(999), "starting"),
        (Evidence(1_000), "ready"),
        (Evidence(5, has_succeeded=True), "ready"),
        (Evidence(50_000, is_oneshot=True), "starting"),
        (Evidence(5, is_oneshot=True, has_succeeded=True), "ready"),
        (Evidence(9_000, has_succeeded=True, awaits_check=True), "starting"),
        (Evidence(9_000, has_succeeded=True, lacks_address=True), "starting"),
        (Evidence(9_000, failure="exit code 1"), "failed"),
    ],
)
def test_readiness_of_a_run(run, state):
    found, why = readiness_of(run)
    assert found == state and bool(why) == (state != "ready")


def course(word):
    kind, seconds = word.split(":")
    ms = int(float(seconds) * 1_000)
    state = {"runs": Readiness.READY, "done": Readiness.READY, "moved": None}.get(kind, Readiness.FAILED)
    was_ready = kind == "done" or (ms >= 1_000 and kind != "unchecked")
    return Course(1, 1, state, "", ms, ms if was_ready else None, kind == "done", kind == "75")


@pytest.mark.parametrize(
    ("runs", "is_loop"),
    [
        ("crash:3 crash:3", False),
        ("crash:3 crash:59 crash:3", True),
        ("crash:3 crash:60 crash:3 crash:3", False),
        ("crash:3 crash:3 moved:5 crash:3", False),
        ("crash:3 crash:3 moved:0.1 crash:3", True),
        ("75:3 75:3 crash:3 crash:3", False),
        ("crash:3 crash:3 75:3 crash:3", True),
        ("crash:5 crash:3 crash:3 runs:9.9", True),
        ("crash:5 crash:3 crash:3 runs:10", False),
        ("crash:5 crash:3 crash:3 moved:9 runs:9", True),
        ("crash:3 crash:3 crash:3 done:0.1", False),
        ("crash:3 crash:3 crash:3 crash:30", False),
        ("crash:3 crash:3 crash:3 unchecked:30", True),
        ("crash:0.01 crash:0.01 crash:0.01 crash:0.5", True),
        ("crash:50 crash:50 crash:50 crash:70", True),
    ],
)
def test_crash_loop(runs, is_loop):
    crashes = Crashes()
    for word in runs.split():
        crashes = crashes.after(course(word))
    assert crashes.is_loop is is_loop
