"""When ``zraft status --watch`` has a message, and what that says. In virtual time."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.replica import job_situations as situations
from tests.replica.virtual_service import FAILS, Service
from zraft.admin.job.history import Ending, JobRun
from zraft.admin.observe.findings import Level, Verdict
from zraft.admin.observe.notice_words import Messages
from zraft.admin.observe.notices import BURST, HANDOVER_MS, Faulty, Notices, Sight, Stage, sight_of
from zraft.admin.observe.verdict import ProcessState, judge
from zraft.wire.requests import HooksPause, JobStopRequest
from zraft.wire.script_lease import RunState


class Watched(Service):
    """A job on n1, with the standby n2 and a tie-breaker."""

    def __init__(self, grace_ms=1_000, priorities=(10, 1, 0)):
        super().__init__(*priorities)
        self["n1"].scheduler.settings = replace(self["n1"].scheduler.settings, grace_ms=grace_ms)
        self.served_by("n1")
        self.run(2_000)
        self.notices = Notices()
        self.messages = Messages(list)
        assert self.watch(1) == [("OK", "n1")]

    def watch(self, seconds):
        """Return level and node of each message in that time."""
        told = []
        for _ in range(2 * seconds):
            sight = sight_of(self.statuses(), {})
            if self.notices.take(sight, self.now):
                told.append((sight.verdict.level, sight.node))
                self.message = self.messages.next(sight)
            self.run(500)
        return told

    def crash(self, node):
        self[node].guard.leader_ends(1)
        self[node].turn()


def seen(level, node=None, stage=Stage.WORKS, term=1):
    return Sight(Verdict(Level(level), "Text."), stage, node, node and (term, 1))


def told_of(*course):
    """Return the sights that are told, if each lasts for its seconds."""
    notices = Notices()
    sights = [sight for sight, seconds in course for _ in range(seconds)]
    return [sight for second, sight in enumerate(sights) if notices.take(sight, second * 1_000)]


WELL = seen("OK", "n1")
MOVED = seen("OK", "n2", term=2)
SHORT = seen("DEGRADED", "n2", term=2)
ELECTION = seen("NO LEADER", stage=Stage.HANDOVER)
WAITING = seen("DEGRADED", stage=Stage.HANDOVER)
GONE = seen("NO LEADER", stage=Stage.GONE)


def test_killed_leader_gives_one_message_if_it_is_back_at_once_or_stays_away():
    assert told_of((WELL, 5), (ELECTION, 1), (SHORT, 1), (MOVED, 300)) == [WELL, MOVED]
    assert told_of((WELL, 5), (ELECTION, 1), (WAITING, 1), (SHORT, 300)) == [WELL, SHORT]


def test_slow_election_and_slow_start_are_one_failover():
    starting = SHORT._replace(stage=Stage.HANDOVER)
    assert told_of((WELL, 5), (ELECTION, 9), (WAITING, 60), (starting, 30), (SHORT, 1), (MOVED, 9))[1:] == [
        ELECTION,
        MOVED,
    ]
    assert told_of((WELL, 5), (starting, 30), (SHORT, 9)) == [WELL, starting, SHORT]


def test_job_that_comes_back_on_its_node_is_told_but_not_a_blip_or_a_restart():
    again = seen("OK", "n1", term=2)
    assert told_of((WELL, 5), (ELECTION, 1), (again, 9)) == [WELL, again]
    assert told_of((WELL, 5), (GONE, 1), (WELL, 9), (again, 9)) == [WELL]


def test_restarted_leader():
    service = Watched()
    service["n1"].kill()
    told = service.watch(1)
    service.boot("n1")
    told += service.watch(20)
    assert len(told) <= 2 and told[-1] == ("OK", *service.holders())


def test_lost_host_with_a_long_handover():
    service = Watched(grace_ms=60_000)
    service["n1"].kill()
    assert service.watch(10) == [("DEGRADED", None)]
    assert service.watch(90) == [("DEGRADED", "n2")]


def test_crash():
    service = Watched()
    service.crash("n1")
    assert service.watch(20) == [("OK", "n2")]


def test_failed_check():
    service = Watched()
    service["n1"].set_check(**FAILS)
    assert service.watch(20) == [("DEGRADED", "n2")]


@pytest.mark.long
@pytest.mark.parametrize("run_s", [1, pytest.param(10, marks=pytest.mark.thorough)])
def test_crash_loop_of_ten_minutes_and_its_end(run_s):
    service = Watched()
    told = []
    while service.now < 600_000:
        told += service.watch(run_s)
        for node, status in service.statuses().items():
            if status.script and status.script.state == RunState.RUNS:
                service.crash(node)
    assert len(told) <= 4 and told[-1] == ("FAILING", None), told
    backoff_ms = max(each.script.retry_ms or 0 for each in service.statuses().values() if each.script)
    assert service.watch(backoff_ms // 1_000 + 40)[-1] == ("OK", *service.holders())


def test_loss_of_the_majority_then_of_all_and_the_recovery():
    service = Watched()
    service["n1"].kill()
    service["n2"].kill()
    assert service.watch(10)[-1] == ("NO LEADER", None)
    service["n3"].kill()
    assert service.watch(10) == [("NO LEADER", None)]
    for node in service.ids:
        service.boot(node)
    told = service.watch(20)
    assert len(told) <= 2 and told[-1] == ("OK", *service.holders())


def test_cluster_that_never_settles_is_told_without_a_flood():
    """States that each end too soon for an alert must not hide the trouble: Icinga/icinga2#9750."""
    assert 1 < len(told_of((WELL, 5), *[(ELECTION, 1), (SHORT, 1)] * 300)) <= BURST + 10
    assert len(told_of(*[(WELL, 5), (SHORT, 5)] * 60)) <= BURST + 10


SIGHTS = st.builds(seen, st.sampled_from(Level), st.sampled_from([None, "n1", "n2"]), st.sampled_from(Stage))


@given(st.lists(st.tuples(SIGHTS, st.integers(1, 9)), max_size=40), SIGHTS)
def test_last_message_ends_up_true(course, last):
    """A recovery while messages are held back must still be sent: NagiosEnterprises/nagioscore#91."""
    assert told_of(*course, (last, HANDOVER_MS // 1_000 + 1))[-1].state == last.state


def test_sight_has_no_output():
    (status,) = situations.crashed().values()
    statuses = {"n1": replace(status, script=replace(status.script, output="hunter2"))}
    for facts in ((statuses, {}), ({"n1": None}, {"n1": ProcessState("failed", "hunter2")})):
        assert "hunter2" in str(judge(*facts))
        assert "hunter2" not in str(sight_of(*facts))


def test_message_names_the_cause_without_output_until_it_is_sent():
    messages = Messages(lambda: [JobRun("n1", 1, 0, 9, Ending.CRASH, "exit code 3", "hunter2"), JobRun("n2", 2, 10)])
    cause = "The job's run on n1 has ended: crashed (exit code 3)."
    assert messages.next(WELL) == "OK  The job runs on n1.  Text."
    assert messages.next(WAITING) == f"DEGRADED  {cause}  No new run has started yet.  Text."
    assert messages.next(SHORT) == f"DEGRADED  The job runs on n2.  {cause}  Text."
    assert cause in messages.next(MOVED, is_last_unsent=True)
    assert cause not in messages.next(SHORT)


@pytest.mark.parametrize(("stage", "is_told"), [(Stage.WORKS, False), (Stage.HANDOVER, True)])
def test_restart_that_has_worked_is_not_the_cause_of_a_later_message(stage, is_told):
    messages = Messages(lambda: [JobRun("n1", 1, 0, 9, Ending.RESTART), JobRun("n1", 1, 10)])
    messages.next(WELL)
    later = Sight(Verdict(Level.DEGRADED, "Text."), stage, "n1", (1, 99))
    assert ("restarted" in messages.next(later)) is is_told


def test_handover_that_is_on_time_is_not_told():
    assert told_of((WELL, 5), (seen("OK", stage=Stage.HANDOVER), 5), (MOVED, 5)) == [WELL, MOVED]


def test_second_dead_host_of_five_is_told_once_and_so_is_its_return() -> None:
    """A check that was down already stayed silent on the next failure: healthchecks/healthchecks#691."""
    service = Watched(priorities=(10, 1, 1, 1, 1))
    for node in ("n4", "n5"):
        service[node].kill()
        assert service.watch(10) == [("DEGRADED", "n1")]
    assert "Not up: n4 n5." in service.message
    service.boot("n5")
    assert service.watch(10) == [("DEGRADED", "n1")]
    assert "Not up: n4." in service.message


@pytest.mark.parametrize("dead", ["n2", "n3"])
def test_dead_standby_is_told_while_one_is_unfit(dead: str) -> None:
    service = Watched(priorities=(10, 1, 1))
    service["n2"].set_check(**FAILS)
    assert service.watch(5) == [("DEGRADED", "n1")]
    service[dead].kill()
    assert service.watch(5) == [("DEGRADED", "n1")]
    assert f"Not up: {dead}." in service.message


def test_unfit_standby_is_told_while_a_host_is_down() -> None:
    service = Watched()
    service["n3"].kill()
    service.watch(5)
    service["n2"].set_check(**FAILS)
    assert service.watch(5) == [("DEGRADED", "n1")]
    assert "Unfit: n2." in service.message


@pytest.mark.parametrize("order", [JobStopRequest(0, True, "migration"), HooksPause(0, True)])
def test_dead_host_is_told_during_a_stop_or_a_pause(order: JobStopRequest | HooksPause) -> None:
    service = Watched()
    service.call(service.led(), order)
    told = service.watch(5)
    service["n2"].kill()
    assert service.watch(5) == told
    assert "Not up: n2." in service.message


def test_node_that_cannot_record_is_a_second_fault() -> None:
    statuses = Watched().statuses() | {"n3": None}
    first = sight_of(statuses, {})
    second = sight_of(statuses | {"n2": replace(statuses["n2"], unrecorded=["the disk is full"])}, {})
    assert second.faulty.nodes == {"n2", "n3"}
    assert told_of((first, 5), (second, 5)) == [first, second]


def test_faulty_nodes_give_no_flood() -> None:
    down = SHORT._replace(faulty=Faulty(down=frozenset({"n1"})))
    unfit = SHORT._replace(faulty=Faulty(unfit=frozenset({"n1"})))
    assert told_of((WELL, 5), (down, 9), (unfit, 9), (MOVED, 9)) == [WELL, down, MOVED]
    assert told_of((unfit, 9), (down, 1), (unfit, 9)) == [unfit]
    assert len(told_of(*[(SHORT, 5), (down, 5)] * 60)) <= BURST + 10


def test_check_that_fails_during_a_stop_is_not_told() -> None:
    service = Watched()
    service.call(service.led(), JobStopRequest(0, True, "migration"))
    service.watch(5)
    service["n2"].set_check(**FAILS)
    assert service.watch(5) == []
