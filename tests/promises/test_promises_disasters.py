"""Recoveries and restores with real processes, and old hosts that return. A host is a directory with its own ports."""

import json
import re
import shutil
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import suppress

import pytest

from tests.promises.promises_hosts import Host, configure, local_nodes
from tests.promises.promises_joined import listen
from tests.support.awaiting import SOON_S, eventually
from tests.support.executables import write_script
from tests.support.measuring import LIMIT_S, size
from tests.support.ports import free_ports_in_a_row
from tests.support.sandbox import ROOT, ZRAFT
from zraft import Client, config
from zraft.client.transport.status import ask_statuses
from zraft.errors import OutcomeUnknown, Unavailable

pytestmark = [pytest.mark.processes, pytest.mark.timeout(2 * LIMIT_S)]
RETURNS = size(2, 20)


class Hosts:
    """The joined hosts a, b and c, whose nodes run as under systemd."""

    def __init__(self, here: Host) -> None:
        self.here, self.path, self.nodes = here, here.place.path, {}
        here.place.environment |= {"ZRAFT_HOOKS_GRACE_MS": "300"}
        self.listen = {name: listen() for name in "abc"}
        self.script = write_script(
            here.place.path / "lead.sh", f'echo "$ZRAFT_NODE $ZRAFT_FENCING_TOKEN" >> {self.path}/led; exec sleep 1000'
        )
        (self.path / "led").touch()
        token = re.search(r"zraft1\w+", self.enter("a", "init", "--name", "prod"))[0]
        for name in "bc":
            self.enter(name, "join", token)
        with self.client("a") as client:
            eventually(
                "three voters", lambda: [each.role for each in client.members.list().members] == ["voter"] * 3, SOON_S
            )
            self["a"].zraft("key", "create", "app", "--role", "write", "--output", self.path / "app.yaml")
            client.kv.put("greeting", b"hello")
            last = client.members.list().last_index
        eventually(
            "all have applied it",
            lambda: all(self.says(name, lambda seen: seen.last_applied >= last) for name in "abc"),
            SOON_S,
        )
        self.id = f"{self.config('a').cluster_id:016x}"

    def __getitem__(self, name: str) -> Host:
        (self.path / name).mkdir(exist_ok=True)
        return self.here.under("env", "-C", name, f"PYTHONPATH={ROOT}")

    def enter(self, name: str, *words: str, starts: bool = True) -> str:
        said = self[name].zraft(*words, "--id", name, *self.listen[name], "--leader-script", self.script, "--no-start")
        self.start(name * starts)
        return said

    def config(self, name: str) -> config.Config:
        return config.load(self.path / name / ".zraft" / "cluster.yaml")

    def client(self, name: str) -> Client:
        return Client(self.config(name), timeout_s=30)

    def start(self, names: str) -> None:
        self.nodes |= {name: self[name].node(name) for name in names}

    def stop(self, names: str) -> None:
        for name in names:
            self.nodes[name].terminate()
        for name in names:
            self.nodes.pop(name).wait(30)

    def says(self, name: str, condition) -> bool:
        status = ask_statuses(self.config(name), [name])[name]
        return status is not None and bool(condition(status))

    def until(self, names: str, what: str, condition) -> None:
        eventually(f"{names}: {what}", lambda: all(self.says(name, condition) for name in names), SOON_S)

    def led(self) -> list[tuple[str, int]]:
        return [(name, int(token)) for name, token in map(str.split, (self.path / "led").read_text().splitlines())]

    def recover_c(self) -> None:
        self.stop("abc")
        self["c"].zraft("cluster", "recover", "--keep-key", "app", "--yes-lose", self.id)
        self.start("c")
        eventually("the script of c", lambda: any(token > 1_000_000 for _, token in self.led()), SOON_S)

    def let_old_side_serve(self) -> None:
        self.stop("c")
        self.start("ab")
        self.until("ab", "a leader", lambda seen: seen.leader)


def test_returning_members_start_no_script_and_serve_nothing(here: Host) -> None:
    hosts = Hosts(here)
    hosts.recover_c()
    led = hosts.led()
    for name in "ab":
        shutil.copytree(hosts.path / name / ".zraft/data", hosts.path / name / "data")
    for _ in range(RETURNS):
        hosts.stop("".join(hosts.nodes.keys() - {"c"}))
        for name in "ab":
            shutil.rmtree(hosts.path / name / ".zraft/data")
            shutil.copytree(hosts.path / name / "data", hosts.path / name / ".zraft/data")
        hosts.start("ab")
        hosts.until("ab", "they stay out", lambda seen: seen.stays_out)
    for words in (["put", "k", "v"], ["get", "greeting", "--stale"]):
        assert "a: stays out" in hosts["a"].zraft("kv", *words, "--node", "a", "--timeout", "1", code=3)
    assert "stays out" in hosts["a"].zraft("health", "--ready", "--timeout", "1", code=None)
    assert "greeting" in hosts["a"].zraft("log", "show", "a")
    assert [row["stays_out"] for row in hosts["a"].statuses().values()] == [True, True, False]
    assert hosts.led() == led


def steps(heading: str) -> Iterator[tuple[str, str, list[str]]]:
    """Yield host, command and shown output of each line under a heading of the page."""
    text = (ROOT / "zraft/docs/operate/backup.md").read_text().split(f"# {heading}\n")[1].split("\n#")[0]
    for host, command, shown in re.findall(r"^ +([abc])\$ (.*)\n((?: +(?![abc]\$|```)\S.*\n)*)", text, re.MULTILINE):
        yield host, command, [part.strip() for part in re.split(r"\n|\.\.\.", shown) if part.strip()]


@pytest.mark.parametrize(
    ("ending", "value"),
    [("Keep the new data", b"new"), pytest.param("Keep the old data", b"hello", marks=pytest.mark.thorough)],
)
def test_night_goes_as_the_manual_tells_it(here: Host, ending: str, value: bytes) -> None:
    hosts, token = Hosts(here), ""
    hosts.stop("abc")
    hosts["c"].zraft("cluster", "up", "--detach")
    for name, command, shown in [*steps("After the loss of a majority"), *steps(ending)]:
        typed = re.sub(r"tcp://\S+", f"{hosts.listen[name][1]} --id {name} --leader-script {hosts.script}", command)
        typed = typed.replace("cluster recover", f"cluster recover --keep-key app --yes-lose {hosts.id}")
        typed = typed.replace("TOKEN", token)
        said = " ".join(hosts[name].run("sh", "-ec", f'zraft() {{ {" ".join(ZRAFT)} "$@"; }}; {typed}').split())
        assert all(" ".join(part.split()) in said for part in shown), f"{command}: {said}"
        token = next(iter(re.findall(r"zraft1\w+", said)), token)
    with Client(hosts.path / "app.yaml", timeout_s=30) as client:
        assert client.kv.get("greeting") == value
        term = client.header.term
    eventually("the script of this term", lambda: hosts.led()[-1][1] >= term, SOON_S)
    tokens = [token for _, token in hosts.led()]
    assert tokens == sorted({*tokens})
    assert hosts["b"].zraft("verify").startswith("all 3 nodes agree")
    hosts.until("abc", "no warning", lambda seen: not seen.warnings)


def fetched(url: str) -> str:
    with suppress(OSError):
        try:
            with urllib.request.urlopen(url, timeout=20) as answer:
                return answer.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                return f"{error.code} {error.read().decode()}"
    return ""


def is_refused_as_older(call) -> bool:
    """Make a call that must fail. On a busy host, the refusal may not come within the timeout."""
    error = pytest.raises((Unavailable, OutcomeUnknown), call).value
    return isinstance(error, Unavailable) and "older generation" in str(error)


def test_clients_do_not_go_back_and_everything_tells_of_a_split_brain(here: Host) -> None:
    hosts = Hosts(here)
    hosts.recover_c()
    with Client(hosts.path / "app.yaml", timeout_s=2) as client:
        client.kv.put("greeting", b"new")
        watch = client.kv.watch("greeting")
        hosts.let_old_side_serve()
        hosts["a"].zraft("kv", "put", "greeting", "old side")
        for call in (
            lambda: client.kv.put("greeting", b"x"),
            lambda: client.kv.get("greeting", stale=True),
            client.members.list,
        ):
            eventually("the reason", lambda call=call: is_refused_as_older(call))
        assert hosts["a"].zraft("kv", "get", "greeting") == "old side"
        hosts.start("c")
        hosts.until("abc", "the sides meet", lambda seen: seen.leader and seen.rivals)
        client.kv.put("greeting", b"newest")
        assert next(watch).entry.value == b"newest"
    for file in ("a/.zraft/cluster.yaml", "c/.zraft/cluster.yaml", "app.yaml"):
        said = here.zraft("status", "--check", "--config", file, code=3)
        assert "SPLIT BRAIN  2 clusters serve: c | a b." in said and not re.search("removed|member replace", said)
        assert len(re.findall(r"last\s+write:\s+20\d\d-", said)) == 2
    assert re.search(r"ERROR.*SPLIT BRAIN.*To keep c", here.output)
    for name in "abc":  # A node updates the warning in its replies only once a second.
        words = ("kv", "get", "greeting", "--stale", "--node", name)
        eventually(f"{name} warns", lambda name=name, words=words: "SPLIT BRAIN" in hosts[name].zraft(*words))
    for command in ("leader", "leaders", "member list", "kv get greeting"):
        said = here.zraft(*command.split(), "--config", "app.yaml", code=None)
        assert "warning: SPLIT BRAIN: 2 clusters serve: c | a b." in said, command
    assert "SPLIT BRAIN" in hosts["c"].zraft("verify", code=5)
    assert "only the side of a" in hosts["a"].zraft("snapshot", "save", "loser.snap")
    hosts["a"].start(*ZRAFT, "monitor", "--brief")
    eventually("the monitor's line", lambda: "a b. See zraft status" in here.output, SOON_S)
    url = f"http://127.0.0.1:{free_ports_in_a_row(1)}"
    hosts["a"].start(*ZRAFT, "gateway", "--node", "a", "--listen", url.removeprefix("http://"))
    eventually("the metric", lambda: "zraft_split_brain 1" in fetched(f"{url}/metrics"), SOON_S)
    assert fetched(f"{url}/readyz").startswith("503 SPLIT BRAIN")


def test_node_that_was_removed_while_away_runs_no_script_and_cannot_recover(here: Host) -> None:
    hosts = Hosts(here)
    hosts.stop("c")
    hosts["a"].zraft("member", "remove", "c", "--yes")
    (hosts.path / "led").write_text("")
    hosts.start("c")
    eventually("c is shown as removed", lambda: re.search(r"(?m)^c +removed", hosts["c"].zraft("status")), SOON_S)
    assert hosts["c"].zraft("kv", "get", "greeting") == "hello"
    hosts.stop("c")
    assert "the quorum is not lost" in hosts["c"].zraft("cluster", "recover", "--yes-lose", hosts.id, code=2)
    assert "c" not in (hosts.path / "led").read_text()


def test_restored_node_takes_callers_for_old_members(here: Host) -> None:
    hosts = Hosts(here)
    hosts["a"].zraft("snapshot", "save", "night.snap")
    hosts.stop("a")
    shutil.rmtree(hosts.path / "a/.zraft")
    hosts.enter("a", "init", "--name", "prod", starts=False)
    shutil.rmtree(hosts.path / "a/.zraft/data")
    hosts["a"].zraft("snapshot", "restore", "night.snap", "--config", ".zraft/cluster.yaml")
    hosts.start("a")
    hosts.until("ab", "they name old members", lambda seen: "old members" in " ".join(seen.warnings))
    assert "not zraft init" not in hosts["a"].zraft("status")


def test_recover_asks_the_members_of_a_configuration_by_hand(here: Host) -> None:
    """Then the majority is lost, and the commands that need none name themselves."""
    configure(here.place, local_nodes(3))
    own = ("--config", configure(here.place, local_nodes(3), "n3.yaml", storage={"directory": "own"}))
    nodes = [here.node("n1"), here.node("n2"), here.node("n3", *own)]
    here.leader()
    nodes[2].terminate()
    nodes[2].wait(30)
    here.leader(2)
    assert "the quorum is not lost" in here.zraft("cluster", "recover", "--dry-run", *own, code=2)
    nodes[1].kill()
    assert "n1 still runs" in here.zraft("cluster", "recover", "--dry-run", *own)
    for words in (["kv", "get", "k"], ["snapshot", "save", "x.snap"]):
        assert "--stale" in here.zraft(*words, "--timeout", "1", code=3)
    assert json.loads(here.zraft("snapshot", "save", "x.snap", "--stale", "--json").splitlines()[-1])["node"] == "n1"
    assert "--dir" in here.under("env", "-C", "tmp").zraft("status", code=2)
