"""The reason for a transfer reaches the events and the logs of both nodes, as a typed field and as a sentence."""

import pytest

from tests.replica.virtual_service import FAILS, Service, pair
from zraft.raft.policy import Policy
from zraft.raft.ready import Note
from zraft.raft.transfer_reason import TransferReason, Why
from zraft.replica import log_text
from zraft.wire.event_types import TransferEvent
from zraft.wire.fitness import Condition, with_condition
from zraft.wire.transfer_words import BY_COMMAND, STOPPING


def crash(node):
    node.guard.leader_ends(3)


def fail_check(node):
    node.set_check(**FAILS)


@pytest.mark.parametrize(
    ("fault", "reason", "failure", "sentence"),
    [
        (crash, "job_failed", "exit code 3", "the job failed (exit code 3)"),
        (fail_check, "check_fails", "", "health check fails"),
    ],
)
def test_both_nodes_record_and_log_the_reason(fault, reason, failure, sentence):
    service = pair()
    service.run(2_000)
    fault(service["n1"])
    service["n1"].turn()
    successor = service.led(other_than="n1")
    for node in (service["n1"], successor):
        data = [event.data for event in node.events if event.kind == "transfer"][-1]
        assert (data["reason"], data.get("failure", ""), data["why"]) == (reason, failure, sentence)
        assert any("take over" in line and sentence in line for _, line in node.lines)


@pytest.mark.parametrize(
    ("condition", "reason", "sentence"),
    [
        (Condition(declines=True), "declines", "it cannot run the job"),
        (Condition(declines=True, priority=0), "declines", "it cannot run the job"),
        (Condition(is_drained=True), "drained", "drained"),
        (Condition(), "no_job", "it has no job"),
        (Condition(has_job=True), "unfit", "it has no floating IP"),
        (Condition(follower_failure="signal 9"), "unfit", "its follower hook failed (signal 9)"),
    ],
)
def test_condition_gives_the_reason(condition, reason, sentence):
    why = with_condition(Policy(), condition).why
    assert (why.reason, why.text) == (reason, sentence)


@pytest.mark.parametrize(
    ("text", "reason", "sentence"),
    [
        ("leader script failed (signal 9)", "job_failed", "the job failed (signal 9)"),
        ("unable to run its scripts", "declines", "it cannot run the job"),
        ("it has no leader script", "no_job", "it has no job"),
        ("cleanup script takes long", "unfit", "its follower hook is slow"),
        ("transferred by command", "command", "transferred by command"),
        ("n2 has a higher priority", "failback", "n2 has a higher priority"),
        ("disk has stalled", "unfit", "disk has stalled"),
    ],
)
def test_text_of_an_old_event_file_is_classified(text, reason, sentence):
    cause = TransferEvent(done=True, why=text).cause
    assert (cause.reason, cause.text) == (reason, sentence)


@pytest.mark.parametrize(
    ("why", "sentence"),
    [
        (Why("job_failed", "leader script failed (signal 9)", "signal 9"), "the job failed (signal 9)"),
        (Why("declines", "unable to run its scripts"), "it cannot run the job"),
        (Why("no_job", "it has no leader script"), "it has no job"),
    ],
)
def test_words_of_the_previous_release_are_shown_as_those_of_today(why: Why, sentence: str) -> None:
    note = Note("told_to_stand", {"leader": "n1", "why": why})
    assert log_text.line(note) == ("INFO", f"told by n1 to take over: {sentence}")
    assert log_text.event(note).why == sentence
    assert TransferEvent(done=True, why=why.text, reason=why.reason, failure=why.failure).cause.text == sentence


def test_text_is_not_parsed_beside_a_reason():
    event = TransferEvent(done=True, why="its check printed: n2 has a higher priority", reason="unfit")
    assert event.cause.reason == TransferReason.UNFIT


@pytest.mark.parametrize(("why", "ends_backoff"), [(BY_COMMAND, True), (STOPPING, False)])
def test_only_a_transfer_by_command_ends_the_backoff(why, ends_backoff):
    service = Service(1)
    service.served_by("n1")
    node = service["n1"]
    crash(node)
    node.turn()
    assert service.status(node).script.retry_ms
    node.replica.placement.noted(Note("told_to_stand", {"leader": "n2", "why": why}))
    assert (not service.status(node).script.retry_ms) == ends_backoff
