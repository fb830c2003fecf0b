"""The verdict on a cluster, for each state that it can be in."""

from typing import Any

import msgspec
import pytest

from zraft.admin.observe.verdict import Level, ProcessState, judge
from zraft.client.transport.status import elected
from zraft.raft.types import Endpoints
from zraft.releases import PREVIOUS
from zraft.wire.comparison import Difference
from zraft.wire.fitness import Condition
from zraft.wire.generations import Generation, Side
from zraft.wire.readiness import Outage
from zraft.wire.requests import LAST_RESORT, Status
from zraft.wire.script_lease import LeaseView, ScriptRun

NODES = ("n1", "n2", "n3", "n4", "n5")
MEMBERS = {name: Endpoints("", "", "") for name in NODES}
RESORT = LAST_RESORT.capitalize()
UNHEARD = dict.fromkeys(("n1", "n3"), "does not answer the leader")
FAILED = ScriptRun("failed", 4, 900, "exit code 32", "mount: no such device", 7_000, readiness="failed")


def status(name: str, leader: str | None = "n2", **more: Any) -> Status:
    role = "leader" if name == leader else "follower" if leader else "pre_candidate"
    whole = Status(name, "", role, 4, leader, None, 9, 9, 9, 1, 900, True, 50.0, 1, members=MEMBERS, role_s=754.0)
    return msgspec.structs.replace(whole, **more)


def verdict(*down: str, leader: str | None = "n2", about: Any = None, **changed: Status) -> tuple[Level, str, str]:
    said = {name: changed.get(name) or (None if name in down else status(name, leader)) for name in NODES}
    found = judge(said, about)
    return found.level, found.text, found.advice


def test_whole_cluster_is_ok() -> None:
    assert verdict() == (Level.OK, "Leader: n2 (12 min). 5 of 5 nodes up; tolerates 2 failures.", "")


def test_leader_of_an_old_release_is_named() -> None:
    level, _, advice = verdict(n2=status("n2", version="0.20.0"))
    assert level == Level.DEGRADED and advice.startswith("n2 runs a version of zraft that is too old, but leads.")
    assert verdict(n2=status("n2", version=f"{PREVIOUS}.0")) == verdict()


@pytest.mark.parametrize("role", ["follower", "pre_candidate"])
def test_voter_without_its_data_does_not_count(role: str) -> None:
    assert verdict(n2=status("n2", lost_data=["n4"]), n4=status("n4", role=role)) == (
        Level.DEGRADED,
        "Leader: n2 (12 min). 4 of 5 nodes up; tolerates 1 failure.",
        "n4 has lost its data. Run: zraft member replace n4",
    )


def test_voter_without_its_data_that_is_down_is_missing_once() -> None:
    assert verdict("n4", n2=status("n2", lost_data=["n4"])) == verdict("n4")


def test_ok_says_what_the_leader_script_does() -> None:
    done = status("n2", has_job=True, script=ScriptRun("done", 4, 10_000, "exit code 0", readiness="ready"))
    assert verdict(n2=done)[2] == "The job is active on n2 (its leader hook succeeded 10 s ago)."
    example = status("n2", script=ScriptRun("done", 4, 10_000, "exit code 0", is_bundled=True, readiness="ready"))
    assert verdict(n2=example)[2] == ""
    runs = status("n2", has_job=True, script=ScriptRun("runs", 4, 10_000, readiness="ready"))
    assert verdict(n2=runs)[2] == "The job has been running on n2 for 10 s."
    lease = LeaseView("n1", 3, 90, False, "the job to stop on n1, 3.4 s at most", free_in_ms=3_400)
    waits = status("n2", has_job=True, script_lease=lease, script=ScriptRun("done", 2, 10_000, "exit code 0"))
    assert (
        verdict(n2=waits)[2]
        == "The job may be down. n2 starts it within 4 s, when it is certain to have stopped on n1."
    )


@pytest.mark.parametrize(
    ("down", "text", "advice"),
    [
        (["n1"], "4 of 5 nodes up; tolerates 1 failure.", "n1 is unreachable. Check its host."),
        (
            ["n1", "n4"],
            "3 of 5 nodes up; one more failure loses quorum.",
            "n1 and n4 are unreachable. Check their hosts.",
        ),
    ],
)
def test_cluster_with_nodes_down_is_degraded(down: list[str], text: str, advice: str) -> None:
    assert verdict(*down) == (Level.DEGRADED, f"Leader: n2 (12 min). {text}", advice)


@pytest.mark.parametrize(
    ("process", "advice"),
    [
        (ProcessState("backoff", "killed by SIGKILL"), "n1 is down (killed by SIGKILL) and will be restarted."),
        (ProcessState("running"), "n1 is running, but not answering. Run: zraft cluster logs n1"),
        (ProcessState("running", change="starting"), "n1 is starting."),
        (ProcessState("running", change="stopping"), "n1 is stopping."),
        (ProcessState("stopped"), "n1 is stopped. Run: zraft cluster start n1"),
        (ProcessState("paused"), "n1 is paused. Run: zraft cluster resume n1"),
        (
            ProcessState("failed", "/srv/n1/07.wal is damaged; keep it aside"),
            "n1 cannot start: 07.wal is damaged. Run: zraft cluster status",
        ),
    ],
)
def test_supervisor_knows_why_a_node_is_down(process: ProcessState, advice: str) -> None:
    assert verdict("n1", about={"n1": process})[2] == advice


def test_unhealthy_node_is_named() -> None:
    assert verdict(n3=status("n3", healthy=False, uptime_s=0.5))[2] == "n3 is starting."
    level, _, advice = verdict(n3=status("n3", healthy=False))
    assert (level, advice) == (Level.DEGRADED, "n3 is not healthy. Run: zraft status n3")


def test_cut_network_shows_both_sides() -> None:
    cut = {name: status(name, None, cut_off_from=["n2", "n4", "n5"]) for name in ("n1", "n3")}
    rest = {name: status(name, cut_off_from=["n1", "n3"]) for name in ("n2", "n4", "n5")}
    assert verdict(**cut, **rest) == (
        Level.DEGRADED,
        "Leader: n2 (12 min). 3 of 5 nodes connected; one more failure loses quorum.",
        "n1 and n3 are partitioned by fault injection. Run: zraft cluster heal",
    )


def test_node_that_does_not_hear_the_leader_is_cut_off_too() -> None:
    level, text, advice = verdict(n3=status("n3", None))
    assert (level, advice) == (Level.DEGRADED, "n3 is partitioned from n2. Check the network.")
    assert text.endswith("4 of 5 nodes connected; tolerates 1 failure.")
    assert verdict(n3=status("n3", None, role_s=0.2))[0] is Level.OK, "it has only just begun to ask for votes"


def test_failing_leader_script_is_no_success() -> None:
    everywhere = {name: status(name, script=FAILED) for name in NODES}
    assert verdict(**everywhere) == (
        Level.FAILING,
        "The job fails on every node: exit code 32. Next try in 7 s.",
        "Last output: mount: no such device.  Run: zraft job logs.  Quorum is intact; tolerates 2 failures.",
    )
    assert verdict(n4=status("n4", script=FAILED))[1] == "The job fails on n4: exit code 32."


def test_failing_script_is_not_blamed_on_dead_nodes() -> None:
    up = {name: status(name, script=FAILED) for name in NODES[1:]}
    _, text, advice = verdict("n1", **up)
    assert text == "The job fails on n2, n3, n4 and n5: exit code 32. Next try in 7 s."
    assert advice.endswith("tolerates 1 failure.  n1 is unreachable. Check its host.")


def test_wait_of_a_leader_of_the_previous_release_is_read_from_its_text() -> None:
    lease = LeaseView("n1", 3, 90, False, "the script of n1 (term 3) to end, 3.4 s at most, with its follower script")
    advice = verdict(n2=status("n2", has_job=True, script_lease=lease))[2]
    assert advice == "The job may be down. n2 starts it within 4 s, when it is certain to have stopped on n1."


def test_newer_run_on_a_silent_node_ends_the_failure() -> None:
    lease = LeaseView("n1", 5, 90, False, "the job to stop on n1, 3.4 s at most", free_in_ms=3_400)
    failed = msgspec.structs.replace(FAILED, retry_ms=None)
    assert verdict("n1", n2=status("n2", script_lease=lease, script=failed))[0] == Level.DEGRADED
    own = msgspec.structs.replace(lease, term=4, waits_for="")
    assert verdict("n1", n2=status("n2", script_lease=own, script=failed))[0] == Level.FAILING


def test_later_success_elsewhere_ends_the_failure() -> None:
    done = ScriptRun("runs", 5, 100, readiness="starting")
    level, _, advice = verdict(n4=status("n4", script=FAILED), n2=status("n2", has_job=True, script=done))
    assert level is Level.DEGRADED and "its backoff lasts" in advice
    soon = msgspec.structs.replace(FAILED, retry_ms=1_000)
    level, _, advice = verdict(n4=status("n4", script=soon), n2=status("n2", has_job=True, script=done))
    assert (level, advice) == (
        Level.OK,
        "The job is starting on n2.  The job failed earlier on n4. Run: zraft job history",
    )


def test_minority_is_told_what_to_start() -> None:
    stopped = dict.fromkeys(("n1", "n2", "n3"), ProcessState("stopped"))
    assert verdict("n1", "n2", "n3", leader=None, about=stopped) == (
        Level.NO_LEADER,
        "No quorum: 2 of 5 nodes up, 3 needed. Writes are unavailable.",
        "n1, n2 and n3 are stopped. Run: zraft cluster start n1 n2 n3",
    )
    damaged = stopped | {
        name: ProcessState("failed", f"/srv/{name}/07.wal is damaged; keep it aside") for name in ("n1", "n2")
    }
    assert verdict("n1", "n2", "n3", leader=None, about=damaged)[2] == (
        "n1 and n2 cannot start: 07.wal is damaged. Run: zraft cluster status.  n3 is stopped. Run: zraft cluster start n3"
    )
    damaged["n3"] = ProcessState("failed", "/srv/n3/07.wal is damaged; keep it aside")
    assert verdict("n1", "n2", "n3", leader=None, about=damaged)[2] == (
        f"n1, n2 and n3 cannot start: 07.wal is damaged. Run: zraft cluster status.  {RESORT}"
    )
    restarting = dict.fromkeys(("n1", "n2", "n3"), ProcessState("backoff"))
    assert verdict("n1", "n2", "n3", leader=None, about=restarting)[2].endswith("are down and will be restarted.")
    assert (
        verdict("n1", "n2", "n3", leader=None, about={"n2": ProcessState("paused")})[2]
        == "n1 and n3 are unreachable. Check their hosts.  n2 is paused. Run: zraft cluster resume n2"
    )


def test_no_supervisor_starts_a_node_again() -> None:
    assert (
        verdict("n1", "n2", "n3", leader=None)[2]
        == f"n1, n2 and n3 are unreachable. Start 1 of them on its host.  {RESORT}"
    )
    nothing = verdict(*NODES, leader=None)
    assert nothing[1:] == (
        "No node answers. Writes are unavailable.",
        "Start the nodes on their hosts, or start a local cluster. Run: zraft cluster up",
    )


def test_paused_scripts_are_no_success() -> None:
    paused = LeaseView("n1", 3, 90, False, "hooks are paused: zraft hooks resume", True)
    level, text, advice = verdict(n2=status("n2", script_lease=paused))
    assert (level, text.partition(". ")[2]) == (Level.DEGRADED, "Hooks are paused, so there is no failover.")
    assert advice.endswith("zraft hooks resume")


def test_leader_that_reaches_no_majority_does_not_serve() -> None:
    cut = status("n2", cut_off_from=["n1", "n3", "n4"])
    assert verdict(n2=cut)[0] is Level.NO_LEADER


def test_three_groups_without_a_majority_are_named() -> None:
    groups = (["n1", "n2"], ["n3", "n4"], ["n5"])
    said = {
        name: status(name, None, cut_off_from=[n for n in NODES if n not in group])
        for group in groups
        for name in group
    }
    assert verdict(leader=None, **said)[1:] == (
        "No quorum: no side of the partition has 3 nodes. Writes are unavailable.",
        "The nodes are split into n1 n2 | n3 n4 | n5 by fault injection. Run: zraft cluster heal",
    )


def test_majority_without_a_leader_elects_one() -> None:
    level, _, advice = verdict("n1", leader=None)
    assert level is Level.NO_LEADER
    assert (
        advice
        == "An election takes about a second. If this lasts, see why. Run: zraft events.  n1 is unreachable. Check its host."
    )


def test_news_are_in_the_first_line() -> None:
    found = judge({name: status(name, role_s=1.0) for name in NODES}, before="n5")
    assert found.text.startswith("Leader: n2 (1 s, was n5).")
    lost = judge({name: status(name, None) if name in ("n4", "n5") else None for name in NODES}, leaderless_s=5.0)
    assert lost.lines()[0] == "NO LEADER  No quorum: 2 of 5 nodes up, 3 needed. Writes have been unavailable for 5 s."


def test_deposed_leader_without_followers_does_not_serve() -> None:
    """It has not noticed yet that a majority is gone."""
    assert not judge({**dict.fromkeys(NODES), "n2": status("n2")}).serves


def test_learner_has_no_vote() -> None:
    assert verdict(n5=status("n5", role="learner"))[1] == "Leader: n2 (12 min). 4 of 4 nodes up; tolerates 1 failure."


def test_cluster_of_one_is_ok() -> None:
    alone = status("n2", members={"n2": Endpoints("", "", "")})
    assert judge({"n2": alone}).text == "Leader: n2 (12 min). 1 of 1 node up; one failure loses quorum."


def test_leader_that_only_the_nodes_reach_is_named() -> None:
    assert verdict("n2")[:2] == (
        Level.DEGRADED,
        "Leader: n2, according to n1, n3, n4 and n5. It is unreachable from here.",
    )
    assert verdict("n2", leader=None)[2].startswith("An election takes")


ODD = Difference("jobs", "answers", 6, 7, (("n1", "n2", "n4", "n5"), ("n3",)), ("n1", "n2", "n4", "n5"), "replace n3")
TOLD = "n3 has diverged from n1 n2 n4 n5 in the answers of the state machine jobs; it began between entries 6 and 7."


def test_difference_degrades_the_cluster() -> None:
    assert verdict(n3=status("n3", differences=[ODD])) == (Level.DEGRADED, f"{verdict()[1]} {TOLD}", ODD.advice)


def test_oldest_difference_is_told_beside_other_troubles() -> None:
    later = msgspec.structs.replace(ODD, machine="a", after=7, at=8)
    level, text, advice = verdict("n1", n3=status("n3", differences=[later, ODD]), n4=status("n4", differences=[later]))
    assert (level, advice) == (Level.DEGRADED, "n1 is unreachable. Check its host.  fix: replace n3")
    assert text.endswith(f"{TOLD[:-1]} (1 more: zraft status).")
    failing = verdict(n2=status("n2", script=FAILED), n3=status("n3", differences=[ODD]))
    assert failing[0] == Level.FAILING and failing[1].endswith(TOLD)


def test_difference_of_a_removed_node_does_not_count() -> None:
    said = {name: status(name) for name in NODES} | {"n6": status("n6", differences=[ODD])}
    assert judge(said).level == Level.OK


def test_wrong_addresses_are_the_advice_if_there_is_trouble() -> None:
    mistaken = status("n3", mistaken_for=["n1"])
    assert verdict("n1", n3=mistaken)[2] == "The address of n1 leads to n3. Correct the addresses."
    assert verdict(n3=mistaken) == verdict()


def test_nodes_of_other_machines_get_no_advice_for_the_supervisor() -> None:
    own = {"n1": ProcessState("running")}
    assert verdict("n4", about=own)[2] == "n4 is unreachable. Check its host."
    assert verdict("n2", about=own) == verdict("n2")
    assert (
        verdict("n3", "n4", "n5", leader=None, about=own)[2]
        == f"n3, n4 and n5 are unreachable. Start 1 of them on its host.  {RESORT}"
    )
    assert (
        verdict("n1", "n4", "n5", leader=None, about={"n1": ProcessState("stopped")})[2]
        == "n1 is stopped. Run: zraft cluster start n1.  n4 and n5 are unreachable. Check their hosts."
    )


# -- who counts --------------------------------------------------------------------------------------------------------


def test_silent_learner_does_not_count() -> None:
    """As after a join that was not finished."""
    alone = status("n2", members={name: MEMBERS[name] for name in ("n1", "n2")}, voters=["n2"])
    assert judge({"n1": None, "n2": alone})[:3] == (
        Level.OK,
        "Leader: n2 (12 min). 1 of 1 node up; one failure loses quorum.",
        ("The learner n1 is unreachable. Start it, or remove it. Run: zraft member remove n1",),
    )


def test_learners_are_no_majority_for_a_leader() -> None:
    said = {name: status(name, role="learner") for name in ("n4", "n5")} | {
        "n2": status("n2", voters=[*NODES[:3]], hindered=UNHEARD)
    }
    assert elected(said, 5) is None
    assert judge(said).text == "No quorum: 1 of 3 nodes up, 2 needed. Writes are unavailable."


def test_follower_tells_the_voters_of_an_older_leader() -> None:
    follows = status("n1", voters=[*NODES[:3]])
    assert verdict("n4", "n5", n1=follows)[1].endswith("3 of 3 nodes up; tolerates 1 failure.")
    outdated = msgspec.structs.replace(follows, term=3)
    assert verdict("n4", n1=outdated)[1].endswith("4 of 5 nodes up; tolerates 1 failure.")


def test_joint_membership_needs_both_majorities() -> None:
    leader = status("n2", voters=["n2", "n4", "n5"], outgoing=["n1", "n2", "n3"])
    assert verdict(n2=leader)[1].endswith("5 of 5 nodes up; tolerates 1 failure.")
    assert verdict("n1", "n3", n2=msgspec.structs.replace(leader, hindered=UNHEARD))[:2] == (
        Level.NO_LEADER,
        "No quorum: 3 of 5 nodes up, majorities of n1 n2 n3 and of n2 n4 n5 needed. Writes are unavailable.",
    )


def test_voter_that_the_leader_does_not_count_is_not_up() -> None:
    assert verdict(n2=status("n2", hindered={"n4": "gets no further"})) == (
        Level.DEGRADED,
        "Leader: n2 (12 min). 4 of 5 nodes up; tolerates 1 failure.",
        "n4 gets no further. Run: zraft status n4",
    )


def test_blank_voter_elects_no_leader() -> None:
    blank = status("n3", None, commit_index=0, last_applied=0, last_index=0)
    assert verdict("n1", "n2", leader=None, n3=blank)[1:] == (
        "No quorum: 2 of 5 nodes up, 3 needed. Writes are unavailable.",
        f"n3 has no data. Run: zraft status n3.  n1 and n2 are unreachable. Start 1 of them on its host.  {RESORT}",
    )


def test_conflict_is_the_advice() -> None:
    knows = status("n3", conflicts=["a second process claims to be n4; stop it", "another"])
    assert verdict(n3=knows) == (Level.DEGRADED, verdict()[1], knows.conflicts[0])
    assert verdict("n1", n3=knows) == (*verdict("n1")[:2], knows.conflicts[0])
    assert verdict("n1", "n2", "n4", n3=knows)[::2] == (Level.DEGRADED, knows.conflicts[0])


@pytest.mark.parametrize(("led_s", "run_term", "level"), [(2, 1, Level.OK), (4, 1, Level.DEGRADED), (4, 99, Level.OK)])
def test_script_that_runs_nowhere_for_seconds_is_not_ok(led_s, run_term, level) -> None:
    run = ScriptRun("ended" if run_term == 1 else "runs", run_term, 0, readiness="" if run_term == 1 else "ready")
    outage = Outage(lasted_ms=led_s * 1_000 if run_term == 1 else 0, allowed_ms=3_000)
    found, _, advice = verdict(n2=status("n2", has_job=True, role_s=led_s, script=run, outage=outage))
    assert (found, "The job is not running" in advice) == (level, level is Level.DEGRADED)


@pytest.mark.parametrize(
    ("leader", "other", "level"),
    [(False, True, Level.DEGRADED), (True, False, Level.OK), (False, False, Level.OK), (None, True, Level.OK)],
)
def test_leader_without_the_script_that_others_have_is_not_ok(leader, other, level) -> None:
    found, _, advice = verdict(n2=status("n2", has_job=leader, role_s=1), n4=status("n4", has_job=other))
    assert (found, "since the leader n2 has none. It is configured on n4" in advice) == (level, level is Level.DEGRADED)


def test_advice_names_enough_nodes_for_a_majority() -> None:
    assert verdict("n1", "n2", "n3", "n4", leader=None)[2].startswith(
        "n1, n2, n3 and n4 are unreachable. Start 2 of them on their hosts"
    )


def test_second_bootstrap_beside_a_recovered_node_is_not_ok() -> None:
    """Old hosts were emptied, and started without `join`."""
    side = Side(Generation(10**15, 1), "n5", ("n5",), ("disk",))
    level, _, advice = verdict(
        n5=status("n5", "n5", term=10**15, side=side, voters=["n5"], members={"n5": MEMBERS["n5"]})
    )
    assert level is Level.SPLIT_BRAIN and advice.startswith("n2 and n5 lead different clusters")


def test_one_follower_that_hears_its_leader_is_believed() -> None:
    level, text, advice = verdict("n2", "n4", "n5", n1=status("n1", None, unconnected=["n2"]))
    assert (level, text) == (Level.DEGRADED, "Leader: n2, according to n3. It is unreachable from here.")
    assert advice.startswith("The link is broken between n2 and n1. ")


@pytest.mark.parametrize("outdated", [{"term": 3}, {"election_timer_ms": 600}])
def test_follower_with_old_news_is_not_believed(outdated: dict[str, Any]) -> None:
    assert verdict("n2", leader=None, n3=status("n3", **outdated))[0] is Level.NO_LEADER


def test_supervisor_knows_better_than_followers() -> None:
    assert verdict("n2", about={"n2": ProcessState("stopped")})[0] is Level.NO_LEADER


def test_leader_that_hears_a_majority_is_believed() -> None:
    silent = ("n3", "n4", "n5")
    assert verdict(*silent, n2=status("n2", voters=NODES))[1].startswith(
        "Leader: n2. It has quorum, but n3, n4 and n5 are"
    )
    deserted = status("n2", voters=NODES, hindered=dict.fromkeys(silent, "does not answer the leader"))
    assert verdict(*silent, n2=deserted)[0] is Level.NO_LEADER


def test_broken_link_between_followers_is_named() -> None:
    lonely = status("n1", unconnected=["n3"])
    assert verdict(n1=lonely) == (
        Level.DEGRADED,
        "Leader: n2 (12 min). 5 of 5 nodes up; tolerates 1 failure.",
        "The link is broken between n1 and n3. Check the network and firewalls.",
    )
    assert verdict(n3=status("n3", unconnected=["n1"])) == verdict(n1=lonely)
    assert verdict("n3", n1=lonely) == verdict("n3")
    assert verdict(n1=lonely, n3=status("n3", uptime_s=1.0)) == verdict()


def test_broken_link_is_named_at_one_of_its_ends() -> None:
    lonely = status("n1", unconnected=["n3"])
    assert "The link is broken between n1 and n3" in verdict("n3", n1=lonely, n2=status("n2", voters=NODES))[2]
    deserted = status("n2", voters=NODES, hindered={"n3": "does not answer the leader"})
    assert "link" not in verdict("n3", n1=lonely, n2=deserted)[2]


def test_resumed_node_is_not_blamed_on_the_network() -> None:
    resumed = {"n3": ProcessState("running", change="resuming")}
    late = {"n1": status("n1", unconnected=["n3"]), "n3": status("n3", unconnected=["n4"], healthy=False)}
    assert verdict(about=resumed, **late) == verdict()
    leader = status("n2", hindered={"n3": "does not answer the leader"})
    assert verdict(about=resumed, n2=leader, **late)[2] == "n3 has not reached the leader yet."


def test_starting_nodes_are_not_blamed_on_the_network() -> None:
    starting = dict.fromkeys(("n3", "n4", "n5"), ProcessState("running", change="starting"))
    leader = status("n2", voters=NODES)
    assert verdict("n3", about=starting, n1=status("n1", unconnected=["n3"]), n2=leader)[2] == "n3 is starting."
    assert verdict(*starting, about=starting, n2=leader)[2] == "n3, n4 and n5 are starting."


def test_star_serves_without_a_spare_node() -> None:
    rim = ["n1", "n3", "n4", "n5"]
    level, text, _ = verdict(**{name: status(name, unconnected=rim) for name in rim})
    assert level is Level.DEGRADED and text.endswith("one failure loses quorum.")


def test_slow_nodes_are_named_and_keep_the_level() -> None:
    assert verdict(n1=status("n1", sync_ms=300)) == verdict()
    assert verdict(n1=status("n1", sync_ms=700))[::2] == (Level.OK, "n1 has slow disk syncs of 0.7 s")
    advice = verdict(leader=None, n1=status("n1", None, sync_ms=2_500))[2]
    assert "n1 has slow disk syncs of 2.5 s" in advice and "about a second" not in advice
    _, text, advice = verdict(n1=status("n1", None, starved_ms=900))
    assert "n1 was starved of CPU for 0.9 s" in advice and "partitioned" not in text + advice


def test_script_without_a_deadline_is_not_said_to_run_nowhere() -> None:
    lease = LeaseView("n1", 3, 0, False, "proof", unbounded=True)
    outage = Outage(lasted_ms=60_000, allowed_ms=3_000)
    level, _, advice = verdict(n2=status("n2", has_job=True, script_lease=lease, outage=outage))
    assert (level, advice) == (Level.DEGRADED, "The job may still be running on n1. The leader waits for proof.")


@pytest.mark.parametrize(
    ("failure", "cause"),
    [
        ("exit code 1", "raise --start-period"),
        ("exit code 127", "cannot start one of its programs"),
        ("it timed out after the --check-timeout of 5 s", "raise --check-timeout"),
    ],
)
def test_check_that_has_never_passed_gets_its_likely_cause(failure: str, cause: str) -> None:
    failed = Condition(has_job=True, check_failure=failure, check_failed_term=3)
    holder = Condition(has_job=True, is_holder=True, is_unproven=True)
    assert cause in verdict(n1=status("n1", condition=failed), n2=status("n2", condition=holder))[2]


@pytest.mark.parametrize(("free_in_ms", "within"), [(3_020, "3 s"), (3_060, "4 s")])
def test_wait_for_the_last_holder_is_rounded_up_from_its_tenths(free_in_ms: int, within: str) -> None:
    lease = LeaseView("n1", 3, 90, False, "any words", free_in_ms=free_in_ms)
    assert f"n2 starts it within {within}," in verdict(n2=status("n2", has_job=True, script_lease=lease))[2]
