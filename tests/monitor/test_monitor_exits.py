"""All displays agree on whether a script has failed, for each kind of exit in each mode."""

import pytest
from msgspec.structs import replace

from tests.hooks.scheduler_rig import guard_report
from tests.job.history_events import runs_of
from tests.replica.virtual_service import Service
from zraft.config.job.definition import Mode
from zraft.gateway.ui.scene import script_state
from zraft.hooks.programs import Program
from zraft.hooks.restart_policy import OnFailure
from zraft.monitor.model import MonitorModel
from zraft.monitor.timeline import happenings
from zraft.node.reporting.counters import NodeCounters
from zraft.replica.log_text import hook_line
from zraft.wire.endings import Ending
from zraft.wire.event_types import data_of
from zraft.wire.script_exit import Result, ScriptExit, result_of

PROGRAMS = {
    "service": Program(("/job",), mode=Mode.SERVICE),
    "recycled": Program(("/job",), mode=Mode.SERVICE, restarts_on_success=True),
    "ignored": Program(("/job",), mode=Mode.SERVICE, on_failure=OnFailure.IGNORE),
    "oneshot": Program(("/job",), 5_000, Mode.ONESHOT),
    "any": Program(("/job",), 5_000),
    "none": Program(("/job",), is_mode_given=False),
}
EXITS = {
    # The guard's report, and the modes in which it is a failure.
    "0": ({"exit_code": 0}, {"service", "ignored"}),
    "1": ({"exit_code": 1}, PROGRAMS),
    "75": ({"exit_code": 75}, PROGRAMS),
    # Without a request, 143 is a failure, as in dora-rs/dora#1585.
    "143": ({"exit_code": 143}, PROGRAMS),
    # It counted as a success in daandemeyer/reproc#68.
    "OOM killer": ({"signal": 9}, PROGRAMS),
    "timeout": ({"signal": 15, "reason": "timeout"}, PROGRAMS),
    "timeout with a trap": ({"exit_code": 0, "reason": "timeout"}, PROGRAMS),
    "cannot be run": ({"kind": "failed", "exit_code": 127, "reason": "/job: no such file"}, PROGRAMS),
    "keeper died": ({"reason": "keeper_died"}, PROGRAMS),
    "asked, 0": ({"exit_code": 0, "reason": "replaced"}, ()),
    # A JVM answers SIGTERM with 143, which counted as a failure in igniterealtime/Openfire#3022 and apache/druid#4703.
    "asked, 143": ({"exit_code": 143, "reason": "replaced"}, ()),
    "lease expired": ({"signal": 15, "reason": "deadline"}, ()),
    "asked, SIGTERM": ({"signal": 15, "reason": "end"}, ()),
    # A stop that needed SIGKILL looked like a crash in balena-os/balena-supervisor#647.
    "asked, SIGKILL": ({"signal": 9, "reason": "stop"}, ()),
}


def page_says_failed(events, **options):
    model = MonitorModel(["n1"], **options)
    for each in events:
        model.add(each, 0)
    return script_state(model.scene(0, 0).nodes)[2]


@pytest.mark.parametrize("mode", PROGRAMS)
@pytest.mark.parametrize("name", EXITS)
def test_all_displays_agree_on_a_failure(name, mode):
    report, failing_modes = EXITS[name]
    service = Service(1)
    service.programs["leader"] = PROGRAMS[mode]
    node = service["n1"]
    node.kill()
    service.boot("n1")
    service.served_by("n1")
    service.run(2_000)
    whole = {"kind": "ended", "exit_code": None, "signal": None, "reason": "exit", "duration_ms": 2_000} | report
    event = node.replica.guard_reported(guard_report(whole | {"seq": node.scheduler.leader_hook.last.course.seq}))
    events = [each for each in node.events if each.boot_id == node.events[-1].boot_id]
    status = replace(events[-1], kind="status", data=data_of(service.status(node)))
    recorded = [each for each in events if each.kind != "status"]
    counters = NodeCounters("n1")
    counters.record(event)
    (outcome,) = counters.view().scripts["leader"]

    says_failed = {
        "status": node.scheduler.last_run(service.now).state == "failed",
        "history": runs_of(events)[-1].ending in (Ending.CRASH, Ending.CANNOT_START, Ending.GUARD_DIED),
        "log": hook_line(event)[0] == "ERROR",
        "timeline": any("FAILED" in each.text and each.is_bad for each in happenings(events)),
        "page": page_says_failed([status], counts_silence=True),
        "replay": page_says_failed(recorded, counts_silence=False),
    }
    is_failure = mode in failing_modes
    assert says_failed == dict.fromkeys(says_failed, is_failure)
    was_ended_by_zraft = whole["kind"] == "ended" and whole["reason"] != "exit"
    assert outcome == ("killed" if was_ended_by_zraft else "failed" if is_failure else "done")
    assert (result_of(event) is Result.FAILED) is is_failure


@pytest.mark.parametrize(
    ("end", "shown", "sent"),
    [
        (ScriptExit(exit_code=3), "exit code 3", "exit code 3"),
        (ScriptExit(signal=9), "signal 9", "killed by signal 9"),
        (ScriptExit("timeout", signal=15), "timeout", "timeout, killed by signal 15"),
        (ScriptExit("keeper_died"), "keeper died", "keeper died, exit code None"),
        (ScriptExit("/a: gone", 127, has_started=False), "cannot be run", "cannot be run: /a: gone"),
    ],
)
def test_text_that_nodes_send_keeps_its_spelling(end, shown, sent):
    assert (end.describe(), end.ending) == (shown, sent)


def test_reason_of_a_later_version_is_a_failure():
    assert ScriptExit("evicted", 0).result is Result.FAILED
