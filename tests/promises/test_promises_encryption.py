"""Real nodes with a secret: what can be seen of them, what strangers are told, and how the secret is changed."""

import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.compatibility.released_versions import LATEST, unpack
from tests.promises.promises_hosts import Host, configure, entry
from tests.support.awaiting import eventually
from tests.support.executables import write_script
from tests.support.manual import blocks
from tests.support.measuring import LOAD_PAUSE_S
from tests.support.networktools import needs_root_and
from tests.support.ports import free_port
from tests.support.sandbox import ZRAFT
from tests.support.worker import Worker
from zraft import Client, __version__, config, errors
from zraft.config.secret import read_secret
from zraft.keys import as_bytes, fingerprint, new_pair

pytestmark = pytest.mark.processes
NODES = ("n1", "n2", "n3")
ENCRYPTED = {"security": {"secret_file": "secret"}}


def on_loopback() -> list[dict[str, str]]:
    kinds = ("peer", "client", "events")
    return [{"id": node, **{kind: f"tcp://127.0.0.1:{free_port()}" for kind in kinds}} for node in NODES]


class Nodes:
    """Nodes without a supervisor."""

    def __init__(self, here: Host) -> None:
        self.here = here
        self.running: dict[str, subprocess.Popen[str]] = {}

    def start(self, *nodes: str, under: tuple[str, ...] = ()) -> None:
        self.running |= {node: self.here.under(*under).node(node) for node in nodes}

    def stop(self, *nodes: str) -> None:
        for node in nodes:
            self.running[node].terminate()
        assert [self.running[node].wait(60) for node in nodes] == [0] * len(nodes)

    def restart_each(self) -> Iterator[str]:
        for node in NODES:
            self.stop(node)
            self.start(node)
            self.are_whole()
            yield node

    def are_whole(self) -> None:
        def follow_one() -> bool:
            assert [each.poll() for each in self.running.values()] == [None] * 3, self.here.output[-3_000:]
            rows = self.here.statuses().values()
            return len(leaders := {row["leader"] for row in rows}) == 1 and None not in leaders and len(rows) == 3

        eventually(lambda: self.here.zraft("status", code=None), follow_one)


class Writer:
    """Writes numbered keys; a failed write is repeated, and counted."""

    def __init__(self, file: Path, prefix: str) -> None:
        self.client, self._prefix = Client(file, timeout_s=30), prefix
        self.acknowledged = 0
        self.failures: list[errors.ZraftError] = []

    def write(self) -> None:
        try:
            self.client.kv.put(f"{self._prefix}/{self.acknowledged}", b"%d" % self.acknowledged)
        except errors.ZraftError as error:
            self.failures.append(error)
        else:
            self.acknowledged += 1

    def goes_on(self) -> None:
        wanted = self.acknowledged + 10
        eventually(lambda: f"writes go on: {self.failures[-1:]}", lambda: self.acknowledged >= wanted)

    def lost(self, client: Client) -> list[int]:
        found = {entry.key: entry.value for entry in client.kv.list(f"{self._prefix}/")}
        return [n for n in range(self.acknowledged) if found.get(f"{self._prefix}/{n}".encode()) != b"%d" % n]

    def close(self) -> None:
        self.client.close()


def change_the_secret(here: Host, nodes: Nodes, writer: Writer) -> None:
    """Follow the manual, and try each step too early."""
    (example,) = [block for block in blocks("sh") if "zraft secret add" in block]
    add, update, switch, drop, update_again = (line.partition("#")[0].split()[1:] for line in example.splitlines())
    old = fingerprint(read_secret(here.place.path / "config" / "secret")[0].public)
    new = re.search(r"added secret (\w+)", here.zraft(*add))[1]
    assert "not in use yet" in here.zraft(*drop, code=2)
    for step, next_step, secrets in ((update, switch, [old, new]), (switch, drop, [new, old]), (drop, None, [new])):
        here.zraft(*step)
        for node in nodes.restart_each():
            writer.goes_on()
            if node == "n2" and next_step:
                assert "copy the secret file to n3, and restart" in here.zraft(*next_step, code=2)
        assert [row["secrets"] for row in here.statuses().values()] == [secrets] * 3
    here.zraft(*update_again)
    assert "Secret" not in here.zraft("status")


@pytest.mark.timeout(400)
def test_released_cluster_is_upgraded_encrypted_and_given_a_new_secret(here: Host) -> None:
    path, listed, nodes = here.place.path, on_loopback(), Nodes(here)
    file = configure(here.place, listed)
    nodes.start(*NODES, under=("env", f"PYTHONPATH={unpack(LATEST, path / 'code')}"))
    assert __version__ not in {row["version"] for row in (here.leader(), *here.statuses().values())}
    with closing(Writer(file, "plain")) as plain, Worker(plain.write, LOAD_PAUSE_S):
        for _ in nodes.restart_each():
            plain.goes_on()
        assert not plain.failures
        here.zraft("secret", "create", "config/secret")
        configure(here.place, listed, **ENCRYPTED)
        nodes.stop(*NODES)
        nodes.start(*NODES)
        nodes.are_whole()
        eventually("the plain client is told", lambda: errors.KeyRefused in map(type, plain.failures))
    here.zraft("key", "create", "app", "--role", "write")
    for name in ("app.yaml", "config/secret"):
        (path / f"{name}.old").write_bytes((path / name).read_bytes())
    with closing(Writer(path / "app.yaml", "key")) as keyed, closing(Writer(file, "secret")) as admin:
        with keyed.client.kv.watch("last") as watch:
            with Worker(keyed.write, LOAD_PAUSE_S), Worker(admin.write, LOAD_PAUSE_S):
                change_the_secret(here, nodes, keyed)
                admin.goes_on()
            admin.client.kv.put("last", b"seen")
            assert next(watch).entry.value == b"seen"
        assert (keyed.failures, admin.failures) == ([], [])
        assert [each.lost(admin.client) for each in (plain, keyed, admin)] == [[], [], []]
    assert "has another secret" in here.zraft("kv", "get", "last", "--config", "app.yaml.old", code=7)
    with_old_secret = here.under("env", "ZRAFT_SECURITY_SECRET_FILE=config/secret.old")
    assert "has another secret" in with_old_secret.zraft("kv", "get", "last", code=7)
    here.zraft("verify")


def test_commands_with_a_wrong_key_are_told_so(here: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    listed = on_loopback()
    configure(here.place, listed, **ENCRYPTED, supervisor={"control": f"tcp://127.0.0.1:{free_port()}"})
    for name in ("secret", "other"):
        here.zraft("secret", "create", f"config/{name}")
    here.zraft("cluster", "up", "--config", "config/cluster.yaml", "--detach")
    control = {"control": config.load(here.place.path / "config/cluster.yaml").supervisor.control}
    unknown = {"key": new_pair().secret, "cluster_keys": read_secret(here.place.path / "config/secret")[0].public}
    wrong = {
        "needs a key": configure(here.place, listed, "plain.yaml", supervisor=control),
        "has another secret": configure(
            here.place, listed, "other.yaml", supervisor=control, security={"secret_file": "other"}
        ),
        "does not know this key": configure(here.place, listed, "key.yaml", supervisor=control, security=unknown),
    }
    commands = (
        *("kv put a b", "status", "member list", "leaders", "cluster down", "kv watch a", "events -f"),
        *("leader", "leader --watch", "monitor --plain", "snapshot save file", "lock job true"),
    )
    for number, command in enumerate(commands):
        said, file = list(wrong.items())[number % 3]
        assert said in here.under("env", f"ZRAFT_CONFIG={file}").zraft(
            *command.split(), code=125 if "lock" in command else 7
        ), command
    plain = Client(endpoints=[listed[0]["client"]], timeout_s=30)  # The port often closes before it shows the reason.
    with plain as client, pytest.raises(errors.KeyRefused, match="needs a key"):
        client.kv.get("a")
    monkeypatch.setenv("ZRAFT_SECURITY_SECRET_FILE", str(here.place.path / "config/secret"))
    with Client(endpoints=[listed[0]["client"]], timeout_s=30) as client:
        assert client.kv.get("a") is None
    assert "the secret is still on the host of n3; change it if" in here.zraft("member", "remove", "n3")
    here.zraft("cluster", "down")


def test_nodes_with_different_secrets_say_so(here: Host) -> None:
    configure(here.place, on_loopback(), **ENCRYPTED)
    for name in ("secret", "other"):
        here.zraft("secret", "create", f"config/{name}")
    nodes = Nodes(here)
    nodes.start("n1", "n2")
    nodes.start("n3", under=("env", "ZRAFT_SECURITY_SECRET_FILE=config/other"))
    warning = "n3 has another secret, so another cluster may run at "
    eventually("status warns", lambda: warning in here.zraft("status", code=None))
    nodes.stop("n3")
    nodes.start("n3")
    here.leader()
    eventually("the warning is gone", lambda: "another secret" not in here.zraft("status"))


def test_guard_tells_the_peers_and_the_secret_stays_in_its_file(here: Host) -> None:
    """Without the notice of the guard, the next script would have to wait for the `grace_ms` of a minute."""
    path = here.place.path
    script = write_script(here.place.path / "lead", f'env > "{path}/env.$ZRAFT_NODE"; exec sleep 1000')
    hooks = {"leader": str(script), "grace_ms": 60_000, "kill_margin_ms": 5_000}
    small = {"snapshot_bytes": 1_024}
    configure(here.place, on_loopback(), **ENCRYPTED, hooks=hooks, log={"level": "DEBUG"}, storage=small)
    here.zraft("secret", "create", "config/secret")
    nodes = Nodes(here)
    nodes.start(*NODES)
    leader = here.leader()["node"]
    eventually("the script runs", (path / f"env.{leader}").exists)
    here.zraft("kv", "put", "key", "v" * 5_000)
    here.zraft("snapshot", "save", "backup")
    shown = [
        Path(f"/proc/{pid}/{what}").read_bytes() for pid in here.place.remains() for what in ("cmdline", "environ")
    ]
    scripts = len(list(path.glob("env.*")))
    nodes.running[leader].send_signal(signal.SIGKILL)
    eventually("the next script runs", lambda: len(list(path.glob("env.*"))) > scripts, 30)
    here.place.clear()
    shown += [file.read_bytes() for file in path.rglob("*") if file.is_file() and file.name != "secret"]
    (pair,) = read_secret(path / "config" / "secret")
    forms = (pair.secret.encode(), as_bytes(pair.secret), as_bytes(pair.secret).hex().encode())
    assert not [form for form in forms for text in shown if form in text]


@needs_root_and("unshare", "nsenter", "ip", "tcpdump", untested="packet captures are")
@pytest.mark.parametrize("is_encrypted", [True, False], ids=["encrypted", "plain"])
def test_packet_capture(here: Host, is_encrypted: bool) -> None:
    """That of the plain cluster shows that the words would be found."""
    holder = here.start(
        "unshare", "--net", "sh", "-c", "ip link set lo up; echo up; exec sleep 1000", stdout=subprocess.PIPE
    )
    assert holder.stdout.readline() == "up\n"
    host = here.under("nsenter", f"--target={holder.pid}", "--net")
    script = write_script(here.place.path / "lead", "echo words-of-the-script; exec sleep 1000")
    listed = [entry(number, "127.0.0.1") for number in (1, 2, 3)]
    configure(
        here.place,
        listed,
        hooks={"leader": str(script), "kill_margin_ms": 5_000},
        **(ENCRYPTED if is_encrypted else {}),
    )
    host.zraft("secret", "create", "config/secret")
    capture = host.start(
        *["tcpdump", "-i", "lo", "-U", "--immediate-mode", "-Z", "root", "-w", "capture"], stderr=subprocess.PIPE
    )
    assert "listening on lo" in capture.stderr.readline()
    monitor = host.start(*ZRAFT, "monitor", "--plain", stdout=subprocess.PIPE)
    nodes = Nodes(host)
    nodes.start(*NODES)
    leader = host.leader()["node"]
    host.zraft("kv", "put", "name-of-the-key", "text-of-the-value")
    assert host.zraft("kv", "get", "name-of-the-key").strip() == "text-of-the-value"
    host.zraft("snapshot", "save", "backup")
    assert any("words-of-the-script" in line for line in monitor.stdout)
    nodes.running[leader].kill()  # Its guard sends notices.
    assert any("words-of-the-script" in line and f" {leader} " not in line for line in monitor.stdout)
    host.run("bash", "-c", f"echo end-of-the-capture > /dev/udp/127.0.0.1/{free_port()}")
    eventually("all is captured", lambda: b"end-of-the-capture" in (here.place.path / "capture").read_bytes())
    packets = (here.place.path / "capture").read_bytes()
    words = (b"name-of-the-key", b"text-of-the-value", b"words-of-the-script", b":guard", b"zR\x01\x07")
    assert [word in packets for word in words] == [not is_encrypted] * len(words)
    assert len(packets) > 50_000
