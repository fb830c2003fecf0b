"""Configuration files: valid ones, and the message for each mistake."""

import os
import stat
from pathlib import Path

import pytest

from zraft import config
from zraft.config import loading
from zraft.errors import ConfigError

NODE = '{id: n1, peer: "tcp://127.0.0.1:1", client: "tcp://127.0.0.1:2", events: "tcp://127.0.0.1:3"}'


def nodes(*items: str) -> str:
    return "nodes:\n" + "".join(f"  - {item}\n" for item in items)


def test_missing_options_have_defaults(load, tmp_path):
    loaded = load()
    assert loaded.heartbeat.interval_ms == 100
    assert (loaded.election.timeout_lower_ms, loaded.election.timeout_upper_ms) == (500, 1_000)
    assert (loaded.limits.value_bytes_max, loaded.limits.key_bytes_max) == (3 << 19, 4_096)
    assert loaded.path == str(tmp_path / "cluster.yaml")
    assert loaded.warnings == ()
    assert [node.id for node in loaded.nodes] == ["n1", "n2", "n3"]


def test_paths_and_sockets_are_relative_to_file(load, tmp_path, monkeypatch):
    monkeypatch.chdir("/")
    loaded = load("hooks: {leader: ../scripts/l.sh, follower: /abs/f.sh}\nlog: {directory: logs/here}")
    assert loaded.hooks.leader == str(tmp_path.parent / "scripts/l.sh")
    assert loaded.hooks.follower == "/abs/f.sh"
    assert loaded.storage.directory == str(tmp_path / "data")
    assert loaded.log.directory == str(tmp_path / "logs/here")
    assert loaded.data_directory("n1") == tmp_path / "data" / "n1"
    assert loaded.supervisor.control == f"ipc://{tmp_path}/supervisor.sock"


def test_file_in_linked_directory_has_same_sockets(load, tmp_path):
    loaded = load()
    link = tmp_path / "link"
    link.symlink_to(tmp_path)
    assert config.load(link / "cluster.yaml", env={}).supervisor.control == loaded.supervisor.control


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("election: {timeot_lower_ms: 1}", "FILE:1: election.timeot_lower_ms: no such option (did you mean election.timeout_lower_ms?); correct or remove it"),
        ("hoks: {leader: x}", "FILE:1: hoks: no such section (did you mean hooks?); correct or remove it"),
        ("path: /etc", "FILE:1: path: no such section; correct or remove it"),
        ("warnings: []", "FILE:1: warnings: no such section; correct or remove it"),
        ("\n\nheartbeat: {interval_ms: fast}", "FILE:3: heartbeat.interval_ms: must be a whole number from 1 to 86400000, not 'fast'"),
        ("heartbeat:\n  interval_ms: 0", "FILE:2: heartbeat.interval_ms: must be a whole number from 1 to 86400000, not 0"),
        ("heartbeat: {interval_ms: -5}", "FILE:1: heartbeat.interval_ms: must be a whole number from 1 to 86400000, not -5"),
        ("heartbeat: {interval_ms: 1.5}", "FILE:1: heartbeat.interval_ms: must be a whole number from 1 to 86400000, not 1.5"),
        ("heartbeat: {interval_ms: true}", "FILE:1: heartbeat.interval_ms: must be a whole number from 1 to 86400000, not true"),
        ("heartbeat:\n  interval_ms:", "FILE:2: heartbeat.interval_ms: must be a whole number from 1 to 86400000, not empty"),
        ("limits: {value_bytes_max: 16777216}", "FILE:1: limits.value_bytes_max: must be a whole number from 1 to 8388608, not 16777216"),
        ("log: {json: 1}", "FILE:1: log.json: must be true or false, not 1"),
        ("log: {level: LOUD}", "FILE:1: log.level: must be one of TRACE, DEBUG, INFO, SUCCESS, WARNING, ERROR, CRITICAL, not 'LOUD'"),
        ("storage: 5", "FILE:1: storage: must be a map of options, not 5"),
        ("storage: {directory: [a]}", "FILE:1: storage.directory: must be text, not a list"),
        ("storage: {directory: ''}", "FILE:1: storage.directory: must be text, not ''"),
        ("hooks: {leader: ''}", "FILE:1: hooks.leader: must be a path, a map with run: and more, or null, not ''"),
        ("cluster: {faults: maybe}", "FILE:1: cluster.faults: must be enabled, disabled or null, not 'maybe'"),
        ("cluster: {name: a b}", "FILE:1: cluster.name: must be 1 to 64 of A-Z a-z 0-9 . _ -, not 'a b'"),
        ("cluster: {id: 1234567890123456}", "FILE:1: cluster.id: must be text or null, not 1234567890123456; put it in quotes"),
        ("cluster: {id: xyz}", "FILE:1: cluster.id: must be 16 hexadecimal digits in quotes, not 'xyz'"),
        ("cluster: {id: '0000000000000000'}", "FILE:1: cluster.id: all zeros mean 'any cluster' on the wire; choose another number"),
        ("election: {timeout_lower_ms: 900, timeout_upper_ms: 800}", "FILE:1: election.timeout_lower_ms: 900 is above election.timeout_upper_ms, 800; lower this one or raise the other"),
        ("heartbeat: {interval_ms: 500}", "FILE: election.timeout_lower_ms: 500 must be above heartbeat.interval_ms, 500, or every heartbeat comes too late; use 2500 or more"),
        ("supervisor: {backoff_lower_ms: 40000}", "FILE:1: supervisor.backoff_lower_ms: 40000 is above supervisor.backoff_upper_ms, 30000; lower this one or raise the other"),
        ("supervisor: {control: nowhere}", "FILE:1: supervisor.control: must be tcp://HOST:PORT or ipc://PATH, not 'nowhere'"),
        ("cluster:\n  name:shop", "FILE:1: cluster: must be a map of options, not a text; put a space after the colon of name"),
        ("cluster:\n  name:shop\n  faults: enabled", "FILE:3: not YAML: mapping values are not allowed in this context; put a space after the colon of name"),
        ("log: {level: INFO, level: DEBUG}", "FILE:1: log.level: given twice, first on line 1; keep one of them"),
        ("log: {level: INFO}\nlog: {json: true}", "FILE:2: log: given twice, first on line 1; keep one of them"),
        ("log: &a {level: INFO}", "FILE:1: anchors (&) and aliases (*) are not supported; write the value out"),
        ("log: !!python/object:os.system {}", "FILE:1: the tag tag:yaml.org,2002:python/object:os.system is not supported; remove it"),
        ("log: {level: !!int 3}", "FILE:1: the tag tag:yaml.org,2002:int is not supported; remove it"),
        ("? [a, b]\n: 1", "FILE:1: a key is a list or a map; use text"),
        ("log: {a: {b: {c: {d: {e: {f: {g: {h: {i: 1}}}}}}}}}", "FILE:1: nested more than 8 levels deep; a configuration needs fewer"),
    ],
)  # fmt: skip
def test_mistake_has_line_key_and_advice(refusal, text, expected):
    assert refusal(text) == [expected]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("nodes: 3", "FILE:1: nodes: must be a list of nodes (- id: n1 ...), not 3"),
        ("nodes: []", "FILE:1: nodes: empty; list at least one node with id, peer, client, events"),
        (nodes(NODE, "n2"), "FILE:3: nodes[1]: must have id, peer, client, events; it is 'n2'"),
        (nodes(NODE.replace("id: n1, ", "")), "FILE:2: nodes[0].id: missing; every node has id, peer, client, events"),
        (nodes(NODE.replace("n1,", "n1, pear: x,")), "FILE:2: nodes[0].pear: no such key (did you mean peer?); correct or remove it"),
        (nodes(NODE.replace("n1", "1")), "FILE:2: nodes[0].id: must be text, not 1; put it in quotes"),
        (nodes(NODE.replace("n1", "a/b")), "FILE:2: nodes[0].id: must be 1 to 64 of A-Z a-z 0-9 . _ -, not 'a/b'"),
        (nodes(NODE.replace("n1", "..")), "FILE:2: nodes[0].id: must be 1 to 64 of A-Z a-z 0-9 . _ -, not '..'"),
        (nodes(NODE.replace("n1", "x" * 65)), f"FILE:2: nodes[0].id: must be 1 to 64 of A-Z a-z 0-9 . _ -, not '{'x' * 65}'"),
        (nodes(NODE, NODE.replace("127.0.0.1", "127.0.0.2")), "FILE:3: nodes[1].id: n1 is the name of nodes[0] already; choose another"),
        (nodes(NODE.replace(":3", ":2")), "FILE:2: nodes[0].events: tcp://127.0.0.1:2 is nodes[0].client already; give each its own"),
        (nodes(NODE, NODE.replace("n1", "n2").replace(":2", ":5").replace(":3", ":6")), "FILE:3: nodes[1].peer: tcp://127.0.0.1:1 is nodes[0].peer already; give each its own"),
    ],
)  # fmt: skip
def test_mistake_in_a_node_is_reported(refusal, text, expected):
    assert refusal(text) == [expected]


@pytest.mark.parametrize(
    ("endpoint", "why"),
    [
        ("tcp://127.0.0.1", "must be tcp://HOST:PORT or ipc://PATH, not 'tcp://127.0.0.1'"),
        ("udp://127.0.0.1:1", "must be tcp://HOST:PORT or ipc://PATH, not 'udp://127.0.0.1:1'"),
        ("tcp://127.0.0.1:0", "must have a port from 1 to 65535, not 0"),
        ("tcp://127.0.0.1:65536", "must have a port from 1 to 65535, not 65536"),
        ("tcp://127.0.0.256:5", "must have an IP address or a host name, not 'tcp://127.0.0.256:5'"),
        ("tcp://*:5", "must name one host that the others can reach, not 'tcp://*:5'"),
        ("tcp://0.0.0.0:5", "must name one address that the others can reach, not 'tcp://0.0.0.0:5'"),
        ("tcp://[::]:5", "must name one address that the others can reach, not 'tcp://[::]:5'"),
        ("tcp://[::g]:5", "must be tcp://HOST:PORT or ipc://PATH, not 'tcp://[::g]:5'"),
        ("tcp://a b:5", "must be tcp://HOST:PORT or ipc://PATH, not 'tcp://a b:5'"),
        ("tcp://a_b..c:5", "must name one host that the others can reach, not 'tcp://a_b..c:5'"),
        ("ipc://", "must be ipc:// and the path of a socket file, not 'ipc://'"),
        ("ipc://@name", "must be ipc:// and the path of a socket file, not 'ipc://@name'"),
        ("ipc://*", "must be ipc:// and the path of a socket file, not 'ipc://*'"),
        ("ipc://dir/", "must be ipc:// and the path of a socket file, not 'ipc://dir/'"),
    ],
)
def test_unusable_endpoint_is_refused(refusal, endpoint, why):
    assert refusal(nodes(NODE.replace("tcp://127.0.0.1:1", endpoint))) == [f"FILE:2: nodes[0].peer: {why}"]


@pytest.mark.parametrize(
    ("endpoint", "becomes"),
    [
        ("tcp://localhost:5", "tcp://127.0.0.1:5"),
        ("tcp://[::1]:5", "tcp://[::1]:5"),
        ("tcp://[fe80::1%eth0]:5", "tcp://[fe80::1%eth0]:5"),
        ("tcp://[0:0:0:0:0:0:0:1]:5", "tcp://[::1]:5"),
        ("tcp://raft-1.example.org:5", "tcp://raft-1.example.org:5"),
    ],
)
def test_usable_endpoint_is_normalized(load, endpoint, becomes):
    assert load(nodes(NODE.replace("tcp://127.0.0.1:1", endpoint))).nodes[0].peer == becomes


def test_all_mistakes_are_reported_at_once(refusal):
    mistakes = refusal(
        """
nodes:
  - {id: n1, peer: "tcp://127.0.0.1:70000", client: "tcp://127.0.0.1:2", events: "tcp://127.0.0.1:2"}
  - {id: n1, peer: "tcp://127.0.0.1:4"}
heartbeat: {interval_ms: 0}
election: {timeout_lower_ms: 50, timeout_uper_ms: 10}
log: {level: LOUD, json: maybe}
extra: 1
""",
        env={"ZRAFT_STORAGE_SEGMENT_BYTES": "many", "ZRAFT_ELECTION_TIMEOUT": "soon", "ZRAFT_CONTAINER_PORT": "0"},
        overrides={"sessions.count_max": "none", "no.such": 1},
    )
    assert [line.split(": ")[1] if line.startswith("FILE") else line.split(": ")[0] for line in mistakes] == [
        "nodes[0].peer", "nodes[1].client", "nodes[1].events", "heartbeat.interval_ms", "election.timeout_uper_ms",
        "log.level", "log.json", "extra", "ZRAFT_ELECTION_TIMEOUT", "ZRAFT_STORAGE_SEGMENT_BYTES", "ZRAFT_CONTAINER_PORT",
        "--sessions-count-max", "--no-such", "election.timeout_lower_ms", "nodes[1].id", "nodes[0].events",
    ]  # fmt: skip


def test_number_of_reported_mistakes_is_limited(refusal):
    mistakes = refusal("\n".join(f"wrong{number}: 1" for number in range(500)))
    assert len(mistakes) == loading._MISTAKES_MAX + 1
    assert mistakes[-1] == "and 450 more mistakes"


@pytest.mark.parametrize(
    ("text", "begin"),
    [
        ("nodes: [", "FILE:2: not YAML: "),
        ("a: b: c", "FILE:1: not YAML: "),
        ("\tnodes: 1", "FILE:1: not YAML: "),
        ("nodes: []\n---\nnodes: []", "FILE:2: a second document begins here"),
        ("nodes: []\n\x01", "FILE:1: not YAML: "),
        ("- nodes:", "FILE: must be a map of sections (nodes:, cluster:, ...), not a list"),
        ("{nodes: " + "[" * 20, "FILE:1: nested more than 8 levels deep"),
    ],
)
def test_text_that_is_no_configuration_is_reported(refusal, text, begin):
    assert refusal(text)[0].startswith(begin)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("election: {timeout_lower_ms: 0500}", "0500 is another number in YAML"),
        ("sessions: {ttl_ms: 10:00}", "10:00 is another number in YAML"),
        ("election:\n\ttimeout_lower_ms: 500", "a tab; indent with spaces"),
    ],
)
def test_yaml_surprise_is_named(refusal, text, said):
    assert said in refusal(text)[0]


def test_deep_nesting_is_a_mistake_and_no_crash(refusal):
    """PyYAML has its own limit since 6.0.5, with another message."""
    [mistake] = refusal("{nodes: " + "[" * 200_000)
    assert mistake.startswith("FILE:1: ") and "nest" in mistake


def test_empty_file_lacks_nodes(tmp_path):
    file = tmp_path / "empty.yaml"
    file.touch()
    with pytest.raises(ConfigError, match="nodes: missing; list at least one node with id, peer, client and events$"):
        config.load(file, env={})


def test_number_with_thousands_of_digits_is_a_mistake(refusal):
    [mistake] = refusal("heartbeat: {interval_ms: " + "9" * 10_000 + "}")
    assert mistake.startswith("FILE:1: heartbeat.interval_ms: must be a whole number") and len(mistake) < 200


def test_unreadable_file_is_reported(tmp_path):
    with pytest.raises(ConfigError, match=r"none\.yaml: the configuration does not exist; check the path"):
        config.load(tmp_path / "none.yaml", env={})
    with pytest.raises(ConfigError, match="is not a regular file; name a file"):
        config.load(tmp_path, env={})
    fifo = tmp_path / "fifo"
    os.mkfifo(fifo)
    with pytest.raises(ConfigError, match="is not a regular file"):
        config.load(fifo, env={})
    latin = tmp_path / "latin.yaml"
    latin.write_bytes(b"a: 1\nb: \xe9\n")
    with pytest.raises(ConfigError, match=r"latin\.yaml:2: the configuration is not UTF-8; save it as UTF-8"):
        config.load(latin, env={})


def test_file_over_1_mib_is_refused(tmp_path):
    file = tmp_path / "big.yaml"
    file.write_bytes(b"#" * (1 << 20))
    with pytest.raises(ConfigError, match="nodes: missing"):
        config.load(file, env={})
    file.write_bytes(b"#" * ((1 << 20) + 1))
    with pytest.raises(ConfigError, match="is over 1 MiB"):
        config.load(file, env={})


@pytest.mark.skipif(os.geteuid() == 0, reason="root reads everything")
def test_file_without_permission_is_reported(tmp_path):
    file = tmp_path / "secret.yaml"
    file.touch(mode=0)
    with pytest.raises(ConfigError, match="cannot be read: Permission denied; check its permissions"):
        config.load(file, env={})


def test_warnings_are_collected_not_printed(load, capsys):
    loaded = load(
        nodes(
            NODE.replace("tcp://127.0.0.1:1", "tcp://10.0.0.1:1"),
            NODE.replace("n1", "n2").replace("127.0.0.1", "10.0.0.2"),
        )
        + "heartbeat: {interval_ms: 101}\n"
    )
    ratio, even = loaded.warnings
    assert "500 ms is less than 5 heartbeats of 101 ms" in ratio and "use 505 or more" in ratio
    assert "2 nodes survive no more failures than 1" in even
    assert capsys.readouterr() == ("", "")


def test_ratio_of_five_gives_no_warning(load):
    assert load("heartbeat: {interval_ms: 100}\nelection: {timeout_lower_ms: 500}").warnings == ()


def test_cluster_id_derives_from_name_unless_set(load):
    assert load("cluster: {name: a}").cluster_id == load("cluster: {name: a}").cluster_id
    assert load("cluster: {name: a}").cluster_id != load("cluster: {name: b}").cluster_id
    assert load("cluster: {id: 00000000DEADbeef}").cluster_id == 0xDEADBEEF


class TestSocketPaths:
    """A socket path that is too long is replaced by a short private one, the same for all processes."""

    @pytest.fixture
    def deep(self, tmp_path: Path) -> Path:
        directory = tmp_path / ("d" * 100)
        directory.mkdir()
        (directory / "cluster.yaml").write_text(
            "nodes: [{id: n1, peer: 'ipc://n1.peer', client: 'ipc://n1.client', events: 'ipc://n1.events'}]"
        )
        return directory / "cluster.yaml"

    def test_long_socket_path_moves_to_short_directory(self, deep, tmp_path):
        first, second = (
            config.load(deep, env={}),
            config.load(deep, env={"XDG_RUNTIME_DIR": "/run", "TMPDIR": "/var/tmp"}),
        )
        node = first.nodes[0]
        assert node.peer.startswith("ipc:///tmp/zraft-") and node.peer.endswith("/n1.peer")
        assert len({str(Path(path).parent) for path in (node.peer, node.client, node.events)}) == 1
        assert first == second, "the environment of a command makes no difference"
        other = tmp_path / ("e" * 100)
        deep.parent.rename(other)
        assert config.load(other / "cluster.yaml", env={}).nodes[0].peer != node.peer

    def test_short_socket_path_stays(self, tmp_path):
        file = tmp_path / "cluster.yaml"
        file.write_text("nodes: [{id: n1, peer: 'ipc://a', client: 'ipc://b', events: 'ipc://c'}]")
        assert config.load(file, env={"XDG_RUNTIME_DIR": "/run"}).nodes[0].peer == f"ipc://{tmp_path}/a"

    @pytest.mark.parametrize("trouble", ["open to others", "a link", "a file"])
    def test_socket_directory_that_is_not_private_is_refused(self, deep, tmp_path, trouble):
        short = Path(config.load(deep, env={}).nodes[0].peer.removeprefix("ipc://")).parent
        try:
            if trouble == "open to others":
                short.mkdir(mode=0o755)
            else:
                short.symlink_to(tmp_path) if trouble == "a link" else short.touch()
            with pytest.raises(ConfigError, match="must be a directory that belongs to you alone; (chmod|remove it)"):
                config.load(deep, env={})
        finally:
            short.rmdir() if trouble == "open to others" else short.unlink()

    def test_too_long_socket_name_is_refused(self, refusal):
        [mistake] = refusal(nodes(NODE.replace("tcp://127.0.0.1:1", "ipc://" + "x" * 120)))
        assert "too long for a socket" in mistake and "use a shorter name" in mistake

    def test_loading_creates_no_files(self, deep):
        before = set(os.listdir("/tmp"))
        loaded = config.load(deep, env={})
        short = Path(loaded.nodes[0].peer.removeprefix("ipc://")).parent
        assert short.name not in before and not short.exists()
        assert stat.S_IMODE(deep.parent.stat().st_mode) & 0o700


def test_all_odd_numbers_are_reported_at_once(tmp_path: Path) -> None:
    text = "sessions: {ttl_ms: 10:00}\nelection: {timeout_lower_ms: 0500}\n"
    with pytest.raises(ConfigError) as raised:
        config.load(tmp_path / "cluster.yaml", text=text, env={})
    said = [line for line in raised.value.mistakes if "another number in YAML" in line]
    assert [line.split(": ")[1].split(" ")[0] for line in said] == ["10:00", "0500"]
