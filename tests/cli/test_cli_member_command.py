"""``zraft member``, on fake nodes."""

import io
import json
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from tests.client.fake_cluster import SERVE, FakeCluster
from tests.client.typed_commands import TypedCommands
from tests.support.awaiting import ANSWER_S
from zraft.raft.types import Endpoints
from zraft.wire import requests
from zraft.wire.requests import Joining, Member, Members, MembershipChange, MembersRequest, Outcome, Reply

pytestmark = pytest.mark.medium

AT = Endpoints("tcp://127.0.0.1:1", "tcp://127.0.0.1:2", "tcp://127.0.0.1:3")
PLACE = "--peer tcp://127.0.0.1:1 --client tcp://127.0.0.1:2 --events tcp://127.0.0.1:3"
KNOWN = Members(
    "n1",
    3,
    7,
    True,
    (
        Member("n1", "voter", True, None, None, 7, True, False, AT),
        Member("n2", "voter", False, None, None, 0, False, True, None),
        Member("n4", "learner", False, "auto", "n2", 5, True, False, AT),
        Member("n5", "learner", False, "manual", None, 7, True, False, AT),
    ),
)


class Shell(TypedCommands):
    """Runs ``zraft member`` against three fake nodes. The leader sends `answer`."""

    def __init__(self, cluster: FakeCluster) -> None:
        super().__init__(cluster, "member", options_at=1)
        cluster.behaviour = self._answer
        cluster.start()
        self.answer = Reply(0, Outcome.DONE, msgspec.to_builtins(KNOWN))
        self.asked: list[Any] = []

    def _answer(self, name: str, request: Any, batch: requests.Batch | None) -> str | Reply:
        if not isinstance(request, MembersRequest | MembershipChange):
            return SERVE
        self.asked.append(msgspec.structs.replace(request, id=0))
        return self.answer

    def run(self, line: str, *, code: int = 0) -> str:
        """Return what ``zraft member LINE`` prints; check its exit code."""
        self.asked.clear()
        return super().run(line, code=code)


@pytest.fixture
def shell(cluster: FakeCluster) -> Shell:
    return Shell(cluster)


def test_remove_with_an_unknown_member_removes_none(shell: Shell) -> None:
    shell.run("remove n1 n9 n2 n3", code=2)
    assert "n9, n3: no such member; there are n1, n2, n4, n5" in shell.said
    assert shell.asked == [MembersRequest(0)]


def five(*down: str) -> Reply:
    """Return the answer of a cluster with five voters, of which some are down."""
    names = ("n1", "n2", "n3", "n4", "n5")
    members = [Member(name, "voter", name == "n1", None, None, 7, name not in down, False, AT) for name in names]
    return Reply(0, Outcome.DONE, msgspec.to_builtins(Members("n1", 3, 7, False, tuple(members))))


class Keyboard(io.StringIO):
    """A standard input that is a terminal."""

    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize(
    ("removed", "down", "warning"),
    [
        ("n3 n4 n5", "", "2 voters are left: the cluster then tolerates no failure"),
        ("n5", "", "4 voters are left: the cluster then tolerates 1 failure"),
        ("n2 n3 n4 n5", "", "1 voter is left: the cluster then tolerates no failure"),
        ("n4 n5", "n2", "3 voters are left: the cluster then tolerates no failure"),
        ("n5", "n5", ""),
    ],
)
def test_remove_without_terminal_warns(shell: Shell, removed: str, down: str, warning: str) -> None:
    """Scripts that remove members go on working."""
    shell.answer = five(*down.split())
    assert shell.run(f"remove {removed}").startswith("NODE  ROLE")
    assert shell.said == (f"zraft: warning: {warning}\n" if warning else "")
    assert shell.asked == [MembersRequest(0), MembershipChange(0, remove=(*removed.split(),))]


def test_remove_on_a_terminal_asks(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    shell.answer = five()
    monkeypatch.setattr("sys.stdin", Keyboard("n\n"))
    shell.run("remove n3 n4 n5", code=2)
    assert (shell.said, shell.asked) == ("nothing was removed", [MembersRequest(0)])
    monkeypatch.setattr("sys.stdin", Keyboard("y\n"))
    shell.run("remove n3 n4 n5")
    assert shell.said == "2 voters are left: the cluster then tolerates no failure. Remove anyway? [y/N] "
    monkeypatch.setattr("sys.stdin", Keyboard())
    shell.run("remove n3 n4 n5 --yes")
    assert (shell.said, len(shell.asked)) == ("", 2)


def test_replace_of_an_unknown_member_is_refused(shell: Shell) -> None:
    shell.run(f"replace n9 n4 {PLACE}", code=2)
    assert "n9: no such member" in shell.said
    shell.run("replace n9", code=2)
    assert shell.asked == [MembersRequest(0)]
    assert shell.run(f"replace n9 n2 {PLACE}").startswith("NODE  ROLE")


def test_member_list_shows_all_members(shell: Shell) -> None:
    assert shell.run("list").splitlines() == [
        "NODE  ROLE     LEADER  LOG  ANSWERS  PEER               NOTE",
        "n1    voter    yes     7/7  yes      tcp://127.0.0.1:1",
        "n2    voter    no      0/7  no       -                  has lost its data: zraft member replace n2",
        "n4    learner  no      5/7  yes      tcp://127.0.0.1:1  replaces n2",
        "n5    learner  no      7/7  yes      tcp://127.0.0.1:1  to promote: zraft member promote n5",
        "a membership change is in progress",
    ]
    assert shell.asked == [MembersRequest(0)]


def drained_on(host: str | None, peer: str) -> Reply:
    at = Endpoints(peer, AT.client, AT.events)
    member = Member("web-frankfurt-1", "voter", False, None, None, 12_345, True, False, at, host=host, drained=True)
    return Reply(0, Outcome.DONE, msgspec.to_builtins(Members("web2", 3, 12_345, False, (member,))))


@pytest.mark.parametrize(
    ("columns", "host", "peer", "last_headers", "hidden"),
    [
        (80, None, "tcp://192.168.100.101:7100", ["PEER"], ""),
        (79, None, "tcp://192.168.100.101:7100", [], "PEER"),
        (80, None, "tcp://web-frankfurt-1.prod.example.com:7100", [], "PEER"),
        (80, "web-1.example.com", "tcp://10.0.0.1:7100", ["HOST"], "PEER"),
        (80, "ip-10-0-0-1.eu-central-1.compute.internal", "tcp://10.0.0.1:7100", ["PEER"], "HOST"),
        (80, "ip-10-0-0-1.eu-central-1.compute.internal", f"ipc:///{'deep/' * 15}n1.peer", [], "PEER and HOST"),
        (250, "web-1.example.com", f"ipc:///{'deep/' * 15}n1.peer", ["PEER", "HOST", "NOTE"], ""),
    ],
)
def test_table_fits_the_width_and_cuts_nothing(shell, monkeypatch, *, columns, host, peer, last_headers, hidden):
    monkeypatch.setenv("COLUMNS", str(columns))
    shell.answer = drained_on(host, peer)
    assert shell.run("list").splitlines()[0].endswith("NOTE") and not shell.said, "a script gets all columns"
    monkeypatch.setattr("zraft.cli.member.sys", SimpleNamespace(stdout=SimpleNamespace(isatty=lambda: True)))
    text = shell.run("list")
    lines = text.splitlines()
    assert max(map(len, lines)) <= columns
    assert lines[0].split() == ["NODE", "ROLE", "LEADER", "LOG", "ANSWERS", *last_headers]
    assert (peer in text) == ("PEER" in last_headers)
    assert text.count("zraft member undrain web-frankfurt-1") == 1
    assert f"no room for {hidden};" in shell.said if hidden else not shell.said


def test_member_list_prints_json(shell: Shell) -> None:
    shown = json.loads(shell.run("list --json"))
    assert {key: shown[key] for key in shown if key != "members"} == {
        "leader": "n1",
        "term": 3,
        "last_index": 7,
        "changing": True,
    }
    assert [each["node"] for each in shown["members"]] == ["n1", "n2", "n4", "n5"]
    assert shown["members"][2] == {
        "node": "n4",
        "role": "learner",
        "leader": False,
        "promote": "auto",
        "replaces": "n2",
        "match_index": 5,
        "answers": True,
        "lost_data": False,
        "too_old": False,
        "priority": None,
        "drained": False,
        "endpoints": {"peer": AT.peer, "client": AT.client, "events": AT.events},
    }
    assert shown["members"][1]["endpoints"] is None


@pytest.mark.parametrize(
    ("line", "wish"),
    [
        (f"add n4 {PLACE}", MembershipChange(0, (Joining("n4", AT),))),
        (f"add n4 --manual {PLACE}", MembershipChange(0, (Joining("n4", AT),), True)),
        (f"replace n1 n4 {PLACE}", MembershipChange(0, (Joining("n4", AT, "n1"),))),
        ("replace n2", MembershipChange(0, renew=("n2",))),
        ("promote n4 n5", MembershipChange(0, promote=("n4", "n5"))),
        ("remove n1 n2", MembershipChange(0, remove=("n1", "n2"))),
    ],
)
def test_member_commands_send_their_change(shell: Shell, line: str, wish: MembershipChange) -> None:
    assert shell.run(line).startswith("NODE  ROLE")
    looks = (
        [MembersRequest(0)] if line.split(maxsplit=1)[0] in ("remove", "replace") else []
    )  # To check that they are members.
    assert shell.asked == [*looks, wish]
    assert json.loads(shell.run(f"{line} --json"))["leader"] == "n1"


def test_add_takes_endpoints_from_the_configuration(shell: Shell, cluster: FakeCluster) -> None:
    node = cluster.config.node("n3")
    shell.run("add n3")
    assert shell.asked == [MembershipChange(0, (Joining("n3", Endpoints(node.peer, node.client, node.events)),))]
    shell.run("add n3 --client tcp://127.0.0.1:2")
    assert shell.asked[0].add[0].endpoints == Endpoints(node.peer, AT.client, node.events)


def test_add_takes_promotion_from_the_configuration(shell: Shell) -> None:
    shell.document["membership"] = {"promote": "manual"}
    for options, manual in (("", True), ("--auto", False), ("--manual", True)):
        shell.run(f"add n4 {PLACE} {options}")
        assert shell.asked[0].manual is manual


def test_missing_endpoints_are_refused(shell: Shell) -> None:
    shell.run("add n4 --peer tcp://127.0.0.1:1", code=2)
    assert shell.said == f"{shell.file} does not list n4; give its addresses with --client, --events"
    shell.run("replace n1 --peer tcp://127.0.0.1:1", code=2)
    assert "name it: zraft member replace OLD NEW" in shell.said
    shell.run("add n4 --peer x --client y --events z", code=2)
    assert shell.said.startswith("an endpoint must be tcp://HOST:PORT or ipc://PATH")
    assert shell.asked == []


@pytest.mark.parametrize(
    ("outcome", "code"),
    [(Outcome.INVALID, 2), (Outcome.REFUSED, 3), (Outcome.UNKNOWN, 4)],
)
def test_exit_code_reports_the_outcome(shell: Shell, outcome: Outcome, code: int) -> None:
    shell.answer = Reply(0, outcome, None, None, "of the 2 voters that it would leave")
    assert shell.run(f"promote n4 --timeout {ANSWER_S}", code=code) == ""
    assert "of the 2 voters that it would leave" in shell.said
