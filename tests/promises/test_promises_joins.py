"""`zraft init`, `join` and `token` with several directories on this machine."""

import json
import re
import shutil
import socket
import stat
import subprocess
import textwrap
import time
from pathlib import Path

import pytest
import yaml

from tests.promises.promises_hosts import Host
from tests.promises.promises_joined import init, listen, members, on
from tests.support.awaiting import SOON_S, eventually
from tests.support.executables import write_script
from tests.support.measuring import LIMIT_S
from tests.support.ports import free_port, free_ports_in_a_row
from tests.support.sandbox import ZRAFT, Sandbox
from zraft import Client, config
from zraft.admin.tokens import ask_to_join, read_token
from zraft.config.members import read_members
from zraft.config.secret import read_secret
from zraft.errors import InvalidRequest, Unavailable
from zraft.raft.types import Endpoints

pytestmark = [pytest.mark.processes, pytest.mark.timeout(2 * LIMIT_S)]


def free_endpoints() -> Endpoints:
    return Endpoints(*(f"tcp://127.0.0.1:{free_port()}" for _ in range(3)))


def files_of(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_commands_work_while_the_own_node_is_down(here: Host, place: Sandbox):
    """The files of a were written before the others joined, both at once and with the name of the same machine."""
    token = init(here)
    joins = [here.start(*ZRAFT, "join", token, "--dir", name, *listen()) for name in "bc"]
    assert [each.wait(60) for each in joins] == [0, 0], here.output
    a, b = on(here, "a"), on(here, "b")
    names = list(members(place))
    assert list(members(place).values()) == ["voter"] * 3
    own = config.load(place.path / "a" / "cluster.yaml", env={})
    eventually("a has recorded the members", lambda: read_members(own).keys() == {*names}, SOON_S)
    assert "this host runs only a" in a.zraft("cluster", "restart", names[1], code=2)
    assert "zraft token create" in a.zraft("cluster", "add", code=2)
    assert "zraft member remove" in a.zraft("cluster", "remove", "a", code=2)
    a.zraft("leader", "--transfer", "a")
    a.zraft("cluster", "down")
    assert members(place) == dict.fromkeys(names, "voter")
    a.zraft("kv", "put", "k", "v")
    assert "handover to" in b.zraft("leaders"), "it has handed over"
    assert a.statuses().keys() == {*names}
    assert all(name in a.zraft("monitor", "--once") for name in names)
    assert names[1] in a.zraft("events", "--node", names[1], "--kind", "started")
    assert a.zraft("leader").split()[0] in names[1:]
    assert a.zraft("lock", "l", "--", "echo", "mine") == "mine\n"
    a.zraft("snapshot", "save", "saved")
    assert "the quorum is not lost" in a.zraft("cluster", "recover", "--dry-run", code=2)
    assert "one node of a cluster on several" in a.zraft("cluster", "up", "--fresh", "--yes", code=2)

    dead = here.zraft("join", token, "--dir", "d", *listen(), "--timeout", "1", code=3)
    assert "a at tcp://127.0.0.1" in dead and "zraft token create" in dead
    later = json.loads(a.zraft("token", "create", "--json"))["token"]
    here.zraft("join", later, "--dir", "d", "--id", "d", *listen(), "--no-start")
    a.zraft("member", "remove", "d")
    a.start(*ZRAFT, "node", "run")
    b.leader()
    here.zraft("join", token, "--dir", "e", "--id", "e", *listen(), "--no-start")  # The follower a names the leader.


def test_first_node_without_data_founds_no_second_cluster(here: Host, place: Sandbox):
    a = on(here, "a")
    token = init(here, "--no-start")
    assert not [line for line in place.remains().values() if "zraft" in line]
    assert stat.S_IMODE((place.path / "a" / "secret").stat().st_mode) == 0o600
    file = place.path / "a" / "cluster.yaml"
    file.write_text(file.read_text() + "limits: {key_bytes_max: 99}\nelection: {timeout_upper_ms: 900}\n")
    a.zraft("cluster", "up", "--detach")
    assert "tolerates no failure" in here.zraft("join", token, "--dir", "b", "--id", "b", *listen())
    copied = yaml.safe_load((place.path / "b" / "cluster.yaml").read_text())
    assert (copied["limits"], copied["election"]) == ({"key_bytes_max": 99}, {"timeout_upper_ms": 900})
    (secret,) = read_secret(place.path / "a" / "secret")
    assert read_secret(place.path / "b" / "secret") == (secret,)
    a.zraft("cluster", "down")
    on(here, "b").zraft("cluster", "down")
    for path, content in (files_of(place.path / "a") | files_of(place.path / "b")).items():
        assert path.name == "secret" or secret.secret.encode() not in content, path
        assert token.encode() not in content, path
    shutil.rmtree(place.path / "a" / "data")
    assert "a is running without data, and waits" in a.zraft("cluster", "up", "--detach")
    a.zraft("kv", "put", "k", "v", "--timeout", "1", code=3)


def test_join_can_be_repeated_at_any_point(here: Host, place: Sandbox):
    token, at = init(here), listen()
    join, b = ("join", token, "--dir", "b", *at), place.path / "b"
    for lost in (("cluster.yaml", "members.json", "secret"), ("cluster.yaml",), ()):
        here.zraft(*join, "--no-start")
        for name in lost:
            (b / name).unlink()
    assert list(members(place).values()) == ["voter", "learner"]
    here.zraft("token", "revoke", token, "--dir", "a")
    killed = here.start(*ZRAFT, *join)
    eventually("it starts a supervisor", (b / "log" / "supervisor.log").exists, 60)
    killed.kill()
    assert "and votes" in here.zraft(*join)
    here.zraft("cluster", "stop", "--dir", "b")
    assert "and votes" in here.zraft(*join)
    assert list(members(place).values()) == ["voter", "voter"]
    assert "holds the node" in here.zraft("join", token, "--dir", "b", *listen(), code=2)
    assert "holds the node" in here.zraft(*join, "--id", "other", code=2)
    name = list(members(place))[1]
    here.zraft("member", "remove", name, "--dir", "a")
    assert "was removed from the cluster" in here.zraft(*join, code=2)
    here.zraft("cluster", "down", "--dir", "b")
    shutil.rmtree(b)
    here.zraft("join", "--dir", "b", *at, given=here.zraft("token", "create", "--dir", "a"))
    assert members(place) == {"a": "voter", name: "voter"}, "with the same name and address"


def test_secret_leaves_only_for_a_committed_learner_that_has_never_run(here: Host, place: Sandbox):
    """Promotions are manual here, so b is a learner that runs, and then the voter that a needs."""
    token = init(here.under("env", "ZRAFT_MEMBERSHIP_PROMOTE=manual", "ZRAFT_ELECTION_TIMEOUT_UPPER_MS=3000"))
    assert "zraft member promote b" in here.zraft("join", token, "--dir", "b", "--id", "b", *listen())
    b = config.load(place.path / "b" / "cluster.yaml", env={}).nodes[0]
    with pytest.raises(InvalidRequest, match="is an address of the member b"):
        ask_to_join(read_token(token, ""), ("b",), Endpoints(b.peer, b.client, b.events), 20)
    here.zraft("member", "promote", "b", "--dir", "a")
    here.zraft("cluster", "pause", "b", "--dir", "b")
    with pytest.raises(Unavailable):
        ask_to_join(read_token(token, ""), ("c",), free_endpoints(), 1)


def test_backup_is_restored_onto_several_machines(here: Host, place: Sandbox):
    """The log has no address of the restored node, as with nodes that a configuration lists. Only b's file has it."""
    init(here)
    here.zraft("kv", "put", "k", "v", "--dir", "a")
    here.zraft("snapshot", "save", "saved", "--dir", "a")
    here.zraft("init", "--dir", "new", *listen(), "--no-start")
    shutil.rmtree(place.path / "new" / "data")
    here.zraft("snapshot", "restore", "saved", "--config", "new/cluster.yaml")
    here.zraft("cluster", "up", "--detach", "--dir", "new")
    here.zraft("join", "--dir", "b", "--id", "b", *listen(), given=here.zraft("token", "create", "--dir", "new"))
    here.zraft("leader", "--transfer", "b", "--dir", "b")
    with Client(place.path / "b" / "cluster.yaml", timeout_s=20) as client:
        assert client.kv.get("k") == b"v"
        assert [each.endpoints is not None for each in client.members.list().members] == [True, True]


def test_token_takes_over_no_member(here: Host, place: Sandbox):
    token = read_token(init(here), "")
    own = config.load(place.path / "a" / "cluster.yaml", env={}).nodes[0]
    first = Endpoints(own.peer, own.client, own.events)
    for names, endpoints, why in (
        (("a",), free_endpoints(), "there is a member a already"),
        (("a",), first, "is an address of the member a"),
        (("x", "y"), first, "is an address of the member a"),
        (("..",), free_endpoints(), "invalid node name"),
        (("x",), Endpoints("ipc:///a", "ipc:///b", "ipc:///c"), "invalid endpoints"),
    ):
        with pytest.raises(InvalidRequest, match=why):
            ask_to_join(token, names, endpoints, 20)
    assert members(place) == {"a": "voter"}


def test_tokens_expire_and_are_revoked(here: Host, place: Sandbox):
    first, a = init(here), on(here, "a")
    short, other = (json.loads(a.zraft("token", "create", "--json", "--ttl", ttl)) for ttl in ("1", "600"))
    assert 3_500 < read_token(first, "").ends_s - time.time() <= 3_600
    names = [read_token(first, "").name, other["name"]]
    eventually(
        "a token expires",
        lambda: [row["name"] for row in json.loads(a.zraft("token", "list", "--json"))] == names,
        SOON_S,
    )
    assert "has expired" in here.zraft("join", short["token"], "--dir", "b", *listen(), code=7)
    with Client(place.path / "a" / "cluster.yaml") as client:
        client.keys.add("app", read_token(short["token"], "").keyring.own.public, "write")
    a.zraft("token", "revoke", "app", code=1)
    a.zraft("token", "revoke", other["name"])
    a.zraft("token", "revoke", other["name"], code=1)
    for refused in (other, short):  # The second is the key of a client now.
        here.zraft("join", refused["token"], "--dir", "b", *listen(), code=7)
    assert not (place.path / "b").exists() and members(place) == {"a": "voter"}
    (place.path / "token.txt").write_text(f"\ufeff{first}\r\n")
    pieces = textwrap.wrap(first, 80)
    for name, words, given in (("b", ["token.txt"], ""), ("c", [], "\n".join(pieces)), ("d", pieces, "")):
        here.zraft("join", *words, "--dir", name, "--id", name, *listen(), "--no-start", given=given)
    assert list(members(place)) == ["a", "b", "c", "d"]


def test_init_and_join_destroy_nothing(here: Host, place: Sandbox):
    (place.path / "a" / "lost+found").mkdir(parents=True)
    token = init(here, "--no-start")
    here.zraft("init", "--name", "prod", "--dir", "other", *listen(), "--no-start")
    ids = {config.load(place.path / name / "cluster.yaml", env={}).cluster_id for name in ("a", "other")}
    assert len(ids) == 2, "the same name, and another id"
    other = place.path / "other"
    for gone, says in (("", "holds a"), ("cluster.yaml", "holds the data"), ("data", "secret")):
        if gone:
            (other / gone).rename(place.path / f"{gone}.aside")
        before = files_of(other)
        for command in (("init",), ("join", token)):
            assert says in here.zraft(*command, "--dir", "other", *listen(), code=2)
        assert files_of(other) == before


@pytest.mark.parametrize(
    ("words", "says"),
    [
        ("--listen 0.0.0.0", "must be one of this host"),
        ("--listen tcp://[::]:7100", "must be one of this host"),
        ("--listen 127.0.0.1:7200", "such as tcp://127.0.0.1:7200"),
        ("--listen tcp://127.0.0.1", "such as tcp://127.0.0.1:7100"),
        ("--listen ::1", "such as tcp://[::1]:7100"),
        ("--listen tcp://127.0.0.1:65534", "the next two ports"),
        ("--listen {busy}", "the port is in use"),
        ("--listen {free} --id leader", "--id: must be"),
        ("--listen {free} --name a/b", "--name: must be"),
        ("--listen {free} --leader-script missing", "missing"),
    ],
)
def test_init_explains_a_mistake_and_writes_nothing(place: Sandbox, words: str, says: str):
    first = free_ports_in_a_row(3)
    with socket.create_server(("127.0.0.1", first + 2)):
        given = words.format(busy=f"tcp://127.0.0.1:{first}", free=listen()[1]).split()
        done = subprocess.run([*ZRAFT, "init", *given], cwd=place.path, env=place.environment, capture_output=True, text=True, check=False)  # fmt: skip
    assert (done.returncode, says in done.stderr) == (2, True), done.stderr
    assert not (place.path / ".zraft").exists()


def test_host_without_the_leader_script_gives_leadership_back(here: Host, place: Sandbox):
    script = write_script(place.path / "job", "exec sleep 600")
    invitation = here.zraft("init", "--name", "prod", "--dir", "a", "--id", "a", *listen(), "--leader-script", "job")
    (token,) = re.findall(
        rf"echo (\w+) \| zraft join - --listen tcp://HOST:PORT --leader-script {script}\n", invitation
    )
    here.zraft("join", token, "--dir", "b", "--id", "b", *listen())
    a = on(here, "a")
    a.zraft("leader", "--transfer", "b", code=None)
    eventually("leadership returns to the script", lambda: "job not yet set on" in a.zraft("leaders"), SOON_S)
    a.zraft("snapshot", "save", "saved")
    assert "a backup has no job and no hooks" in here.zraft("snapshot", "restore", "saved", "--dir", "restored")
