"""When ``zraft status --watch`` has a message, and what that says. In virtual time."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.job.history_events import run
from tests.replica import job_situations as situations
from tests.replica.virtual_service import FAILS, Service
from zraft.admin.observe.findings import Level, Verdict
from zraft.admin.observe.notice_words import Messages
from zraft.admin.observe.notices import BURST, HANDOVER_MS, Faulty, Notices, Sight, Stage, sight_of
from zraft.admin.observe.verdict import ProcessState, judge
from zraft.job.state.job_state import Phase
from zraft.wire.endings import Ending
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
    return Sight(Verdict(Level(level), "Text."), stage, node, node and (term, 1), phase=Phase.RUNNING)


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
    crashed = run("n1", 1, 0, 9, Ending.CRASH, detail="exit code 3", output="hunter2", down_ms=2_010)
    runs = [crashed]
    messages = Messages(lambda: runs)
    assert messages.next(WELL) == "OK  The job runs on n1."
    assert re.fullmatch(r"DEGRADED  The job ended on n1 at [\d:]+09 \(crashed: exit code 3\)\.", messages.next(WAITING))
    runs.append(run("n2", 2, 11))
    moved = "The job moved from n1 to n2 (crashed: exit code 3); down for 2.1 s."
    assert messages.next(SHORT) == f"DEGRADED  {moved}"
    assert messages.next(MOVED, is_last_unsent=True) == f"OK  {moved}"
    assert messages.next(SHORT) == "DEGRADED  The job runs on n2."


def test_messages_of_a_lost_quorum():
    runs = [run("n1", 1, 0, 9)]
    messages = Messages(lambda: runs)
    messages.next(WELL)
    lost = seen("NO LEADER", stage=Stage.DOWN)._replace(faulty=Faulty(down=frozenset({"n1", "n3"})))
    assert re.fullmatch(r"NO LEADER  The job was last seen on n1 at \S+09\. n1 and n3 are down\.", messages.next(lost))
    runs[:] = run("n1", 1, 0, 9, Ending.HOST_LOST, is_over=False, down_ms=59_400), run("n2", 2, 70)
    assert messages.next(MOVED) == "OK  The job moved from n1 to n2 (host lost); down for at most 60 s."


def test_outage_includes_a_crash_loop_but_no_earlier_restart():
    crashes = [run("n3", term, 0, 2, Ending.CRASH, down_ms=1_000) for term in (3, 4, 5)]
    restarts = [run("n1", term, 0, 90, Ending.RESTART, down_ms=500) for term in (1, 2)]
    messages = Messages(lambda: [*restarts, *crashes, run("n2", 6)])
    messages.next(WELL)
    said = messages.next(seen("OK", "n2", term=6))
    assert said == "OK  The job moved from n1 to n2 (restarted by command, then 3 failed runs); down for 3.5 s."


def test_outage_that_began_before_the_first_message_has_its_length_too():
    messages = Messages(lambda: [run("n1", 1, 0, 9, Ending.SHUTDOWN, down_ms=700_000), run("n2", 2)])
    messages.next(GONE)
    assert messages.next(MOVED).endswith("(n1 shut down); down for 12 min.")


def test_run_of_which_no_record_is_left_is_not_told_as_an_outage():
    messages = Messages(lambda: [run("n3", 1, 0, 9, Ending.NODE_DIED, down_ms=25_000), run("n2", 3)])
    messages.next(seen("OK", "n1", term=2))
    assert messages.next(seen("OK", "n2", term=3)) == "OK  The job runs on n2."


def test_silence_of_all_nodes_is_said_once():
    assert Messages(list).next(sight_of(dict.fromkeys(("n1", "n2")), {})) == "NO LEADER  No node answers."


def test_outage_whose_message_was_held_back_is_not_lost():
    runs = [run("n1", 1, 0, 99, Ending.CRASH, down_ms=16_000), run("n3", 2, 0, 99, Ending.DRAIN, down_ms=200)]
    messages = Messages(lambda: [*runs, run("n2", 3)])
    messages.next(WELL)
    assert messages.next(seen("OK", "n2", term=3)).endswith("(n3 was drained); down for 0.2 s, and for 16 s before.")


def test_recovery_in_place_is_told_once():
    messages = Messages(lambda: [run("n1", 1, 0, 9, Ending.CHECK_FAILED, down_ms=30_000), run("n1", 1, 39)])
    failing = seen("FAILING", "n1", Stage.DOWN)._replace(problem="the health check fails on n1")
    said = [messages.next(sight) for sight in (WELL, failing, WELL, failing, WELL)]
    assert said[1:3] == [
        "FAILING  The health check fails on n1.",
        "OK  The job is back on n1 (health check failed); down for 30 s.",
    ]
    assert said[-1] == "OK  The job runs on n1."


@pytest.mark.parametrize(("level", "is_told"), [("DEGRADED", False), ("OK", True)])
def test_restart_that_has_worked_is_not_the_cause_of_a_message_about_something_else(level, is_told):
    messages = Messages(lambda: [run("n1", 1, 0, 9, Ending.RESTART, down_ms=100), run("n1", 2)])
    messages.next(WELL)
    assert ("restarted" in messages.next(seen(level, "n1", term=2))) is is_told


@pytest.mark.parametrize("name", ["running", "cut", "crashed", "stopped"])
def test_message_has_at_most_two_short_sentences_and_no_advice(name):
    message = Messages(list).next(sight_of(getattr(situations, name)(), {}))
    assert message.count(". ") <= 1 and len(message) <= 120 and "Run:" not in message, message


def test_pause_is_named_beside_a_dead_host():
    service = Watched()
    service.call(service.led(), HooksPause(0, True))
    service["n2"].kill()
    service.watch(5)
    assert service.message == "DEGRADED  The job runs on n1. Hooks are paused, so there is no failover; n2 is down."


@pytest.mark.parametrize("round_ms", [0, 6_000])
def test_no_health_check_is_advised_if_there_is_one(round_ms):
    service = Watched()
    service["n1"].set_check(round_ms=round_ms)
    statuses = service.statuses()
    for fault in ("has_lost_processes", "is_unwatched_daemon"):
        lost = statuses | {"n1": replace(statuses["n1"], script=replace(statuses["n1"].script, **{fault: True}))}
        assert bool(re.search("[Aa] health check", judge(lost).advice)) is (round_ms == 0)
        assert "health check" not in Messages(list).next(sight_of(lost, {}))


def test_handover_that_is_on_time_is_not_told():
    assert told_of((WELL, 5), (seen("OK", stage=Stage.HANDOVER), 5), (MOVED, 5)) == [WELL, MOVED]


def test_second_dead_host_of_five_is_told_once_and_so_is_its_return() -> None:
    """A check that was down already stayed silent on the next failure: healthchecks/healthchecks#691."""
    service = Watched(priorities=(10, 1, 1, 1, 1))
    for node in ("n4", "n5"):
        service[node].kill()
        assert service.watch(10) == [("DEGRADED", "n1")]
    assert "n4 and n5 are down." in service.message
    service.boot("n5")
    assert service.watch(10) == [("DEGRADED", "n1")]
    assert " n4 is down." in service.message


@pytest.mark.parametrize("dead", ["n2", "n3"])
def test_dead_standby_is_told_while_one_is_unfit(dead: str) -> None:
    service = Watched(priorities=(10, 1, 1))
    service["n2"].set_check(**FAILS)
    assert service.watch(5) == [("DEGRADED", "n1")]
    service[dead].kill()
    assert service.watch(5) == [("DEGRADED", "n1")]
    assert f"{dead} is down" in service.message


def test_unfit_standby_is_told_while_a_host_is_down() -> None:
    service = Watched()
    service["n3"].kill()
    service.watch(5)
    service["n2"].set_check(**FAILS)
    assert service.watch(5) == [("DEGRADED", "n1")]
    assert "n3 is down; n2 is not ready to run the job." in service.message


@pytest.mark.parametrize("order", [JobStopRequest(0, True, "migration"), HooksPause(0, True)])
def test_dead_host_is_told_during_a_stop_or_a_pause(order: JobStopRequest | HooksPause) -> None:
    service = Watched()
    service.call(service.led(), order)
    told = service.watch(5)
    service["n2"].kill()
    assert service.watch(5) == told
    assert "n2 is down." in service.message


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
