"""Environment variables: each one, the precedence of sources, and variables that are not configuration."""

import pytest

from zraft import config
from zraft.config.schema import OPTIONS
from zraft.errors import ConfigError
from zraft.hooks import programs

SAMPLES = {
    "cluster.name": ("other", "other"),
    "cluster.id": ("00000000000000ff", "00000000000000ff"),
    "security.plain_text": ("true", True),
    "security.secret_file": ("/etc/secret", "/etc/secret"),
    "discovery.dns": ("node", "node"),
    "discovery.expect": ("5", 5),
    "discovery.port": ("8000", 8_000),
    "discovery.remove_after_ms": ("5000", 5_000),
    "membership.promote": ("manual", "manual"),
    "membership.file": ("/var/members.json", "/var/members.json"),
    "election.timeout_lower_ms": ("700", 700),
    "election.timeout_upper_ms": ("2000", 2_000),
    "election.failback_after_ms": ("30000", 30_000),
    "heartbeat.interval_ms": ("50", 50),
    "limits.value_bytes_max": ("1000", 1_000),
    "limits.key_bytes_max": ("100", 100),
    "limits.history_bytes_max": ("0", 0),
    "limits.store_bytes_max": ("4096", 4096),
    "sessions.ttl_ms": ("1000", 1_000),
    "sessions.count_max": ("7", 7),
    "comparison.every_ms": ("0", 0),
    "cluster.faults": ("disabled", "disabled"),
    "storage.directory": ("/var/zraft", "/var/zraft"),
    "storage.segment_bytes": ("1048576", 1 << 20),
    "storage.snapshot_bytes": ("1048576", 1 << 20),
    "hooks.leader": ("/l.sh", "/l.sh"),
    "hooks.follower": ("/f.sh", "/f.sh"),
    "hooks.stop": ("{run: /s.sh, env: {A: b}}", config.HookProgram(("/s.sh",), env={"A": "b"})),
    "hooks.candidate": ("/c.sh", "/c.sh"),
    "hooks.leader_changed": (" {run: [/n.sh, x]}", config.HookProgram(("/n.sh", "x"))),
    "hooks.check": ("{run: /h.sh, rise: 1}", config.HookCheck(("/h.sh",), rise=1)),
    "hooks.power_off": ("/o.sh", "/o.sh"),
    "hooks.on_power_off_failure": ("wait", "wait"),
    "hooks.managed": ("docker:web", "docker:web"),
    "hooks.grace_ms": ("1", 1),
    "hooks.backoff_max_ms": ("2000", 2_000),
    "hooks.stop_grace_ms": ("300000", 300_000),
    "hooks.timeout_ms": ("2", 2),
    "hooks.yield_after_ms": ("900", 900),
    "hooks.kill_margin_ms": ("3", 3),
    "hooks.clock_drift_max": ("0.2", 0.2),
    "hooks.check_permissions": ("false", False),
    "log.directory": ("/var/log/zraft", "/var/log/zraft"),
    "log.level": ("debug", "DEBUG"),
    "log.json": ("true", True),
    "events.heartbeats": ("true", True),
    "monitor.refresh_ms": ("100", 100),
    "gateway.accounts": ("postgres, 33", ("postgres", "33")),
    "modules.path": ("/srv/a:/srv/b", ("/srv/a", "/srv/b")),
    "supervisor.control": ("tcp://127.0.0.1:9999", "tcp://127.0.0.1:9999"),
    "supervisor.hung_after_ms": ("5000", 5_000),
    "supervisor.backoff_lower_ms": ("300", 300),
    "supervisor.backoff_upper_ms": ("400", 400),
}
NEEDS = {"hooks.power_off": {"ZRAFT_HOOKS_LEADER": "{run: /l.sh, mode: oneshot}", "ZRAFT_HOOKS_FOLLOWER": "/f.sh"}}
"""The variables without which a sample is refused."""


def value(loaded: config.Config, key: str) -> object:
    section, name = key.split(".")
    return getattr(getattr(loaded, section), name)


def test_every_option_has_a_sample():
    assert SAMPLES.keys() | {"security.key", "security.cluster_keys"} == OPTIONS.keys()


def test_the_keys_of_a_client_have_variables(load):
    found = load(env={"ZRAFT_SECURITY_KEY": "00" * 32, "ZRAFT_SECURITY_CLUSTER_KEYS": f"{'00' * 32} {'ff' * 32}"})
    assert (found.security.key, found.security.cluster_keys) == (f"{'A' * 43}=", f"{'A' * 43}= {'/' * 42}8=")


@pytest.mark.parametrize("key", SAMPLES)
def test_every_option_has_a_variable(load, key):
    text, expected = SAMPLES[key]
    variable = "ZRAFT_" + key.replace(".", "_").upper()
    assert variable in config.VARIABLES
    assert value(load(env={variable: text, **NEEDS.get(key, {})}), key) == expected
    assert value(load(), key) != expected


@pytest.mark.parametrize(
    ("variable", "text", "expected"),
    [
        ("ZRAFT_APP_NAME", "shop", {"cluster.name": "shop"}),
        ("ZRAFT_LOGGING", "ERROR", {"log.level": "ERROR"}),
        ("ZRAFT_ELECTION_TIMEOUT_LOWER_MILLIS", "600", {"election.timeout_lower_ms": 600}),
        ("ZRAFT_ELECTION_TIMEOUT_UPPER_MILLIS", "1600", {"election.timeout_upper_ms": 1_600}),
        ("ZRAFT_HEARTBEAT_REPEAT_MILLIS", "60", {"heartbeat.interval_ms": 60}),
        ("ZRAFT_SCRIPT_LEADER_PATH", "/srv/leader.sh", {"hooks.leader": "/srv/leader.sh"}),
        ("ZRAFT_SCRIPT_FOLLOWER_PATH", "/srv/follower.sh", {"hooks.follower": "/srv/follower.sh"}),
        ("ZRAFT_REFRESH_RATE_MILLIS", "250", {"monitor.refresh_ms": 250}),
        ("ZRAFT_HEARTBEAT_TIMEOUT", "0.05", {"heartbeat.interval_ms": 50}),
        ("ZRAFT_ELECTION_TIMEOUT", "1.5", {"election.timeout_lower_ms": 1_500, "election.timeout_upper_ms": 3_000}),
    ],
)
def test_variables_of_older_systems_are_accepted(load, variable, text, expected):
    assert variable in config.VARIABLES
    loaded = load(env={variable: text})
    assert {key: value(loaded, key) for key in expected} == expected
    assert loaded.warnings == ()


@pytest.mark.parametrize("text", ["soon", "-1", "0", "nan", "inf", "1e999"])
def test_invalid_duration_is_refused(refusal, text):
    assert refusal(env={"ZRAFT_HEARTBEAT_TIMEOUT": text}) == [
        f"ZRAFT_HEARTBEAT_TIMEOUT: must be a number of seconds above 0, not {text!r}"
    ]


def test_value_from_variable_is_checked(refusal):
    assert refusal(env={"ZRAFT_LIMITS_KEY_BYTES_MAX": "x"}) == [
        "ZRAFT_LIMITS_KEY_BYTES_MAX: limits.key_bytes_max: must be a whole number from 1 to 65536, not 'x'"
    ]
    [mistake] = refusal(env={"ZRAFT_HEARTBEAT_REPEAT_MILLIS": "500"})
    assert mistake == (
        "ZRAFT_HEARTBEAT_REPEAT_MILLIS: heartbeat.interval_ms: 500 must be below election.timeout_lower_ms, 500, or every"
        " heartbeat comes too late; use 100 or less"
    )


def test_conflict_is_reported_at_the_variable(refusal):
    """The message must lead to the unusual value, and not to a file that has not changed."""
    (upper,) = refusal(env={"ZRAFT_ELECTION_TIMEOUT_UPPER_MS": "400"})
    assert upper == (
        "ZRAFT_ELECTION_TIMEOUT_UPPER_MS: election.timeout_upper_ms: 400 is below election.timeout_lower_ms, 500; raise this"
        " one or lower the other"
    )
    (lower,) = refusal(env={"ZRAFT_ELECTION_TIMEOUT_LOWER_MS": "90"})
    assert lower == (
        "ZRAFT_ELECTION_TIMEOUT_LOWER_MS: election.timeout_lower_ms: 90 must be above heartbeat.interval_ms, 100, or every"
        " heartbeat comes too late; use 500 or more"
    )
    assert refusal(env={"ZRAFT_SUPERVISOR_CONTROL": "tcp://127.0.0.1:7302"}) == [
        "ZRAFT_SUPERVISOR_CONTROL: supervisor.control: tcp://127.0.0.1:7302 is nodes[1].events already; give each its own"
    ]
    assert refusal(overrides={"log.level": "LOUD"})[0].startswith("--log-level: log.level: must be one of TRACE")


def test_warning_names_the_variable(load):
    (warning,) = load(env={"ZRAFT_HEARTBEAT_INTERVAL_MS": "200"}).warnings
    assert warning.startswith(
        "ZRAFT_HEARTBEAT_INTERVAL_MS: election.timeout_lower_ms: 500 ms is less than 5 heartbeats"
    )


def test_origins_name_variable_or_flag_of_option(load):
    assert load("log: {json: true}").origins == {}
    loaded = load(env={"ZRAFT_APP_NAME": "mine", "ZRAFT_LOG_JSON": "true"}, overrides={"log.json": False})
    assert loaded.origins == {"cluster.name": "ZRAFT_APP_NAME", "log.json": "--log-json"}


class TestContainerPort:
    """ZRAFT_CONTAINER_PORT moves the endpoints of one node only."""

    def test_container_port_sets_three_consecutive_ports(self, load):
        loaded = load(env={"ZRAFT_CONTAINER_PORT": "9000"})
        assert loaded == load()
        moved = config.apply_container_port(loaded, "n2", env={"ZRAFT_CONTAINER_PORT": "9000"})
        node = moved.node("n2")
        assert (node.peer, node.client, node.events) == (
            "tcp://127.0.0.1:9000", "tcp://127.0.0.1:9001", "tcp://127.0.0.1:9002",
        )  # fmt: skip
        assert [moved.node(name) for name in ("n1", "n3")] == [loaded.node(name) for name in ("n1", "n3")]

    def test_endpoints_stay_without_container_port(self, load):
        loaded = load()
        assert config.apply_container_port(loaded, "n2", env={}) is loaded
        assert config.apply_container_port(loaded, "n2", env={"ZRAFT_CONTAINER_PORT": ""}) is loaded

    @pytest.mark.parametrize("text", ["0", "65534", "-1", "1.5", "http", "٣", "9" * 5_000])
    def test_invalid_port_is_refused(self, load, refusal, text):
        [mistake] = refusal(env={"ZRAFT_CONTAINER_PORT": text})
        assert mistake.startswith("ZRAFT_CONTAINER_PORT: must be a port from 1 to 65533")
        with pytest.raises(ConfigError, match="must be a port"):
            config.apply_container_port(load(), "n1", env={"ZRAFT_CONTAINER_PORT": text})

    def test_port_of_another_node_is_refused(self, load):
        with pytest.raises(ConfigError, match=r"tcp://127.0.0.1:7103 is nodes\[1\]\.peer already"):
            config.apply_container_port(load(), "n2", env={"ZRAFT_CONTAINER_PORT": "7103"})

    def test_container_port_needs_tcp_endpoints(self, load):
        loaded = load("nodes: [{id: n1, peer: 'ipc://a', client: 'ipc://b', events: 'ipc://c'}]")
        with pytest.raises(ConfigError, match="has no port; unset it, or give the node tcp endpoints"):
            config.apply_container_port(loaded, "n1", env={"ZRAFT_CONTAINER_PORT": "9000"})


class TestListening:
    """Where a node binds, if others use another address."""

    NODE = "nodes: [{id: n1, peer: 'tcp://box:7101', client: 'tcp://box:7201', events: 'tcp://box:7301'%s}]"

    def ends(self, loaded, env=None):
        node = config.listening(loaded, "n1", env=env or {})
        return [end.removeprefix("tcp://") for end in (node.peer, node.client, node.events)]

    @pytest.mark.parametrize(
        ("listen", "bound"),
        [
            ("", ["box:7101", "box:7201", "box:7301"]),
            (", listen: 0.0.0.0", ["0.0.0.0:7101", "0.0.0.0:7201", "0.0.0.0:7301"]),
            (", listen: '*'", ["0.0.0.0:7101", "0.0.0.0:7201", "0.0.0.0:7301"]),
            (", listen: '[::]:9000'", ["[::]:9000", "[::]:9001", "[::]:9002"]),
            (", listen: '10.0.0.5:9000'", ["10.0.0.5:9000", "10.0.0.5:9001", "10.0.0.5:9002"]),
        ],
    )
    def test_address_and_ports(self, load, listen, bound):
        loaded = load(self.NODE % listen)
        assert self.ends(loaded) == bound
        assert loaded.node("n1").peer == "tcp://box:7101"

    def test_container_port_is_open_on_all_addresses(self, load):
        env = {"ZRAFT_CONTAINER_PORT": "8000"}
        assert self.ends(load(self.NODE % ""), env) == ["0.0.0.0:8000", "0.0.0.0:8001", "0.0.0.0:8002"]
        assert self.ends(load(self.NODE % ", listen: '10.0.0.5:9000'"), env)[0] == "10.0.0.5:8000"
        assert self.ends(load(), env)[0] == "127.0.0.1:8000"  # Loopback endpoints stay private.

    @pytest.mark.parametrize("text", ["eth0", "box", "0.0.0.0:99999", "0.0.0.0:0", "::", "1.2.3", "''"])
    def test_other_text_is_refused(self, load, text):
        with pytest.raises(ConfigError, match=r"nodes\[0\].listen: must be an address of this host, such as 0.0.0.0"):
            load(self.NODE % f", listen: '{text}'" if text != "''" else self.NODE % ", listen: ''")

    def test_sockets_in_files_have_no_address(self, load):
        with pytest.raises(ConfigError, match=r"nodes\[0\].listen: is for tcp endpoints"):
            load("nodes: [{id: n1, peer: 'ipc://a', client: 'ipc://b', events: 'ipc://c', listen: 0.0.0.0}]")


class TestPriority:
    """ZRAFT_PRIORITY sets the priority of one node only."""

    def test_priority_changes_only_one_node(self, load):
        loaded = load(env={"ZRAFT_PRIORITY": "7"})
        chosen = config.apply_priority(loaded, "n2", env={"ZRAFT_PRIORITY": "7"})
        assert [node.priority for node in chosen.nodes] == [1, 7, 1]
        assert config.apply_priority(loaded, "n2", env={}) is loaded
        assert config.apply_priority(loaded, "n2", env={"ZRAFT_PRIORITY": "0"}).node("n2").priority == 0

    @pytest.mark.parametrize("text", ["101", "-1", "1.5", "high", "0000", "٣", "9" * 5_000])
    def test_invalid_priority_is_refused(self, load, refusal, text):
        [mistake] = refusal(env={"ZRAFT_PRIORITY": text})
        assert mistake.startswith("ZRAFT_PRIORITY: must be a whole number from 0 to 100")
        with pytest.raises(ConfigError, match="must be a whole number"):
            config.apply_priority(load(), "n1", env={"ZRAFT_PRIORITY": text})


class TestPrecedence:
    """Precedence: flag, environment, file, default."""

    def test_flag_wins_over_variable_over_file_over_default(self, load):
        file = "log: {level: WARNING}"
        env = {"ZRAFT_LOG_LEVEL": "ERROR"}
        flags = {"log.level": "DEBUG"}
        assert load().log.level == "INFO"
        assert load(file).log.level == "WARNING"
        assert load(file, env=env).log.level == "ERROR"
        assert load(file, env=env, overrides=flags).log.level == "DEBUG"
        assert load(file, env=env, overrides={"log.level": None}).log.level == "ERROR"

    def test_empty_variable_counts_as_not_set(self, load):
        empty = dict.fromkeys(config.VARIABLES, "")
        assert load("log: {level: WARNING}", env=empty) == load("log: {level: WARNING}")

    def test_null_removes_a_hook(self, load):
        assert load("hooks: {leader: l.sh}", env={"ZRAFT_HOOKS_LEADER": "null"}).hooks.leader is None

    def test_mistake_in_overridden_layer_is_reported(self, refusal):
        assert len(refusal("log: {json: 5}", env={"ZRAFT_LOG_JSON": "true"})) == 1

    def test_own_variable_wins_with_warning(self, load):
        loaded = load(env={"ZRAFT_CLUSTER_NAME": "a", "ZRAFT_APP_NAME": "b"})
        assert loaded.cluster.name == "a"
        assert loaded.warnings == (
            "ZRAFT_APP_NAME: ignored for cluster.name, because ZRAFT_CLUSTER_NAME is set too; unset one of them",
        )
        assert load(env={"ZRAFT_CLUSTER_NAME": "a", "ZRAFT_APP_NAME": "a"}).warnings == ()

    def test_milliseconds_win_over_seconds(self, load):
        loaded = load(env={"ZRAFT_ELECTION_TIMEOUT": "2", "ZRAFT_ELECTION_TIMEOUT_LOWER_MILLIS": "900"})
        assert (loaded.election.timeout_lower_ms, loaded.election.timeout_upper_ms) == (900, 4_000)
        assert len(loaded.warnings) == 1

    def test_paths_in_variables_are_relative_to_working_directory(self, load, tmp_path, monkeypatch):
        here = tmp_path / "here"
        here.mkdir()
        monkeypatch.chdir(here)
        loaded = load(
            env={"ZRAFT_SCRIPT_LEADER_PATH": "l.sh"}, overrides={"hooks.follower": here.relative_to(here) / "f.sh"}
        )
        assert loaded.hooks.leader == str(here / "l.sh")
        assert loaded.hooks.follower == str(here / "f.sh")

    def test_nodes_of_two_layers_are_not_mixed(self, load):
        one = '[{id: x, peer: "tcp://127.0.0.1:1", client: "tcp://127.0.0.1:2", events: "tcp://127.0.0.1:3"}]'
        assert [node.id for node in load(env={"ZRAFT_NODES": one}).nodes] == ["x"]
        flag = [{"id": "y", "peer": "tcp://127.0.0.1:1", "client": "tcp://127.0.0.1:2", "events": "tcp://127.0.0.1:3"}]
        assert [node.id for node in load(env={"ZRAFT_NODES": one}, overrides={"nodes": flag}).nodes] == ["y"]

    def test_nodes_in_a_variable_are_checked(self, refusal):
        assert refusal(env={"ZRAFT_NODES": "[{id: x}"})[0].startswith("ZRAFT_NODES: not YAML")
        assert refusal(env={"ZRAFT_NODES": "5"}) == [
            "ZRAFT_NODES: nodes: must be a list of nodes (- id: n1 ...), not 5"
        ]

    def test_process_environment_is_the_default(self, tmp_path, monkeypatch):
        file = tmp_path / "c.yaml"
        file.write_text("nodes: [{id: n1, peer: 'ipc://a', client: 'ipc://b', events: 'ipc://c'}]")
        monkeypatch.setenv("ZRAFT_APP_NAME", "from-outside")
        assert config.load(file).cluster.name == "from-outside"


class TestOtherVariables:
    """Variables that start with ZRAFT_ but are not configuration."""

    def test_hook_variables_are_not_configuration(self, load):
        assert not set(config.HOOK_VARIABLES) & set(config.VARIABLES)
        assert {*config.HOOK_VARIABLES, "ZRAFT_CONFIG"} == set(programs.VARIABLES)
        assert load(env={name: "1" for name in config.HOOK_VARIABLES}) == load()

    def test_command_line_variables_are_known(self, load):
        assert load(env=dict.fromkeys(config.OTHER_VARIABLES, "1")).warnings == ()

    def test_unknown_variable_gives_warning_with_similar_name(self, load):
        wrong = "ZRAFT_ELECTION_TIMEOUT_LOWER_MILIS"
        loaded = load(env={wrong: "5", "ZRAFT_1": "1", "OTHER": "1"})
        assert loaded.warnings == (
            "ZRAFT_1: zraft has no such variable; it is ignored",
            f"{wrong}: zraft has no such variable (did you mean ZRAFT_ELECTION_TIMEOUT_LOWER_MILLIS?); it is ignored",
        )


class TestEnvFile:
    """Files of KEY=VALUE lines."""

    def test_env_file_is_parsed(self, tmp_path):
        file = tmp_path / ".env"
        file.write_text(
            "# a comment\n\nA=1\nexport B = two words  # not this\nC='literal $x \\n # kept' # gone\n"
            'D="a\\nb \\"q\\" \\\\ \\$"\nE=\nF=a#b\nG=\nA=again\n'
        )
        assert config.read_env_file(file) == {
            "A": "again", "B": "two words", "C": "literal $x \\n # kept", "D": 'a\nb "q" \\ $',
            "E": "", "F": "a#b", "G": "",
        }  # fmt: skip

    def test_byte_order_mark_is_ignored(self, tmp_path):
        file = tmp_path / ".env"
        file.write_bytes(b"\xef\xbb\xbfA=1\nB=2\n")
        assert config.read_env_file(file) == {"A": "1", "B": "2"}

    def test_every_invalid_line_is_reported(self, tmp_path):
        file = tmp_path / ".env"
        file.write_text("A=1\nnonsense\n1A=2\nB='open\nC=\"open\n")
        with pytest.raises(ConfigError) as raised:
            config.read_env_file(file)
        assert raised.value.mistakes == tuple(
            f"{file}:{line}: not KEY=VALUE; correct the line, or start it with #" for line in (2, 3, 4, 5)
        )

    def test_missing_env_file_is_reported(self, tmp_path):
        with pytest.raises(ConfigError, match="the environment file does not exist; check the path"):
            config.read_env_file(tmp_path / "none")
