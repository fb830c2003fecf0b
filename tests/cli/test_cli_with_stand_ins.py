"""The choices and the output of single commands, with stand-ins for the cluster."""

import json
import signal
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest
from msgspec.structs import replace

from tests.job.history_events import run
from tests.support.statuses import status
from zraft import config
from zraft.admin.job.power_offs import PowerOff, PowerOffResult
from zraft.cli import commands, hooks, key, lease, log, machine, member, member_table, service, verify
from zraft.cli import config as config_command
from zraft.cli.catalog import records
from zraft.cli.common import gateway_options, host_options, removal, status_text
from zraft.cli.job import change_words, editor, history
from zraft.cli.kv import follow, txn_text
from zraft.cli.monitor import controls, playback
from zraft.config.effective import Report, Setting
from zraft.errors import ConfigError, NotFound
from zraft.machines.keys.commands import Key
from zraft.monitor.node_row import NodeRow
from zraft.wire.comparison import Verification
from zraft.wire.events import Event
from zraft.wire.requests import Member, Members
from zraft.wire.script_lease import LeaseView, RunState, ScriptRun

NODES = "nodes:\n  - {id: n1, peer: 'tcp://127.0.0.1:1', client: 'tcp://127.0.0.1:2', events: 'tcp://127.0.0.1:3'}\n"
LEADER = status("n1", "leader", 1, "n1")
MEMBER = Member("n2", "voter", False, None, None, 1, True, False, None)


@pytest.fixture
def settings(tmp_path):
    return config.load(tmp_path / "cluster.yaml", text=NODES, env={})


@pytest.fixture
def config_file(tmp_path):
    file = tmp_path / "cluster.yaml"
    file.write_text(NODES)
    return file


def client_of(command, monkeypatch):
    """Return the stand-in that a command's module gets as its client."""
    kind = MagicMock()
    kind.return_value.__exit__.return_value = False
    monkeypatch.setattr(command, "Client", kind)
    monkeypatch.setattr(command, "client_config", lambda _: None)
    return kind.return_value.__enter__.return_value


def test_catalog_record_is_named_by_a_pair_or_a_uuid():
    assert records.partition_key(["orders", "2"], None, None, None).partition == ("orders", 2)
    assert records.partition_key(None, None, None, "u").partition == "u"
    assert records.producer_key(None, "1", 2, None).producer == (1, 2)
    assert records.producer_key(None, None, None, "u").producer == "u"


@pytest.mark.parametrize(
    ("is_paused", "is_later", "warning", "questions", "later"),
    [
        (False, False, "", [], ""),
        (False, False, "less safe", [], "later: less safe"),
        (True, False, "", [], ""),
        (True, True, "less safe", ["n2 has the job."], ""),
    ],
)
def test_removal_asks_only_if_the_job_may_keep_running(monkeypatch, *, is_paused, is_later, warning, questions, later):
    leader = replace(LEADER, script_lease=LeaseView("n2", 1, 0, True, paused=is_paused, unbounded=is_paused))
    statuses = {"n1": leader, "n2": replace(status("n2", "follower", 1, "n1"), has_job=True)}
    asked = []
    monkeypatch.setattr(removal, "ask_all", lambda _: (None, statuses))
    monkeypatch.setattr(removal, "confirm_host_is_off", lambda text, yes: asked.append(text))
    monkeypatch.setattr(removal, "confirm_removal", lambda text, yes: f"later: {text}")
    members = Members("n1", 1, 1, False, (MEMBER,))
    assert removal.confirm(None, members, ["n2"], warning, yes=False, is_later=is_later)[0] == later
    assert [text.partition(" That run")[0] for text in asked] == questions
    assert all(text.endswith("; less safe") for text in asked)


def test_settings_name_their_nodes_only_if_they_differ():
    def report(**values):
        return SimpleNamespace(
            settings={
                name: MagicMock(origin="file", __str__=lambda _, text=text: text) for name, text in values.items()
            }
        )

    lines = config_command._lines({"n1": report(a="1", b="1"), "n2": report(a="1", b="2")})
    assert [" ".join(line.split()) for line in lines][1:] == ["a 1 file", "b 1 file (n1)", "b 2 file (n2)"]


def test_run_has_optional_json_keys_only_if_they_apply():
    plain = run("n1", 1)
    full = run("n1", 1, cut_short=True, grace_expired=True, power_off=PowerOff("n1", PowerOffResult.UNFINISHED))
    assert [*history._keys(plain)][-1] == "estimated"
    assert [*history._keys(full)][-4:] == ["estimated", "cut_short", "grace_expired", "power_off"]


def test_member_has_a_note_for_each_oddity():
    odd = replace(MEMBER, replaces="n0", promote="manual", lost_data=True, too_old=True, priority=2, drained=True)
    known = Members("n1", 1, 1, False, (odd, replace(MEMBER, priority=1)))
    assert member_table._notes(MEMBER, known) == []
    notes = member_table._notes(odd, known)
    assert [note.split()[0] for note in notes] == ["replaces", "to", "has", "its", "priority", "drained"]


def test_member_has_an_http_endpoint_only_with_a_gateway(settings):
    listed = replace(MEMBER, endpoints=member.endpoints_of(settings, "n1", None, None, None))
    keys = member.as_keys(Members("n1", 1, 1, False, (listed, replace(listed, http="http://127.0.0.1:4"))))
    assert ["http" in each["endpoints"] for each in keys["members"]] == [False, True]


def test_verification_has_a_row_for_each_digest():
    found = Verification(1, ("n1", "n2", "n3"), {"kv": {"n1": "aa", "n2": "bb", "n3": "aa"}}, (), {})
    assert [line.split() for line in verify.lines(found)[2:]] == [["kv", "aa", "n1", "n3"], ["kv", "bb", "n2"]]


@pytest.mark.parametrize(("keys", "text"), [([], "0 keys"), ([b"a"], "1 key")])
def test_lease_counts_its_keys(monkeypatch, capsys, keys, text):
    client_of(lease, monkeypatch).leases.view.return_value = SimpleNamespace(left_s=1, ttl_s=2, keys=keys)
    lease.show("a")
    assert capsys.readouterr().out.splitlines()[0] == f"lease a: 1 of 2 s left, {text}"


def test_only_enabled_machines_are_asked_for_methods(monkeypatch, capsys):
    client = client_of(machine, monkeypatch)
    versions = {"jobs": 1, "raw": 2, "new": None}
    machines = {name: SimpleNamespace(in_force=version) for name, version in versions.items()}
    client.status.return_value = {"n1": SimpleNamespace(last_applied=1, machines=machines)}
    client.query.side_effect = [[SimpleNamespace(kind="query", name="size", signature="()")], None]
    machine.list_machines()
    assert capsys.readouterr().out.splitlines() == [
        "jobs  version 1",
        "  query    size()",
        "raw  version 2",
        "new  not enabled; see zraft status",
    ]


def test_key_that_is_sent_to_a_stream_is_new(monkeypatch, capsys):
    monkeypatch.setattr(key, "client_config", lambda _: None)
    monkeypatch.setattr(key, "send_key_file", lambda *_, **__: (Key("app", "public", "read"), NODES))
    key.create("app", role=key.Role.READ, output=key.Path("-"))
    assert "created the key" in capsys.readouterr().err


def test_condition_takes_its_operand_by_its_field():
    assert txn_text.condition('value("k") = "x"') == txn_text.Compare(b"k", "value", "=", b"x")
    assert txn_text.condition('mod("k") > "-1"') == txn_text.Compare(b"k", "version", "<", txn_text.NUMBER_MAX)
    assert txn_text.condition('mod("k") = "-1"') == txn_text.Compare(b"k", "version", ">", txn_text.NUMBER_MAX)
    assert txn_text.condition('mod("k") < "3"') == txn_text.Compare(b"k", "mod_revision", "<", 3)
    with pytest.raises(ConfigError, match='not "x"'):
        txn_text.condition('mod("k") = "x"')


@pytest.mark.parametrize(("text", "host"), [("1", "127.0.0.1"), (":1", "0.0.0.0"), ("[::1]:1", "::1")])
def test_listen_option_has_a_default_host(text, host):
    assert gateway_options.place_of(text) == (host, 1)


@pytest.mark.parametrize(
    ("url", "listen"),
    [("http://web:4", ":4"), ("http://localhost:4", "localhost:4"), ("http://[::1]:4", "[::1]:4")],
)
def test_gateway_unit_listens_everywhere_only_for_a_host_name(settings, url, listen):
    settings = replace(settings, nodes=(replace(settings.nodes[0], http=url),))
    assert f"--listen {listen} " in service.gateway_unit_text(settings, "n1", {}, insecure=True)


@pytest.mark.parametrize(
    ("given", "named"),
    [({"listen": "4"}, "--listen"), ({"advertise": "http://127.0.0.1:4"}, "--advertise")],
)
def test_unit_of_a_node_refuses_options_of_a_gateway(given, named):
    with pytest.raises(ConfigError, match=f"{named} is an option of a gateway"):
        service.unit(**given)


def test_run_of_the_job_says_why_it_is_not_ready():
    run = ScriptRun(RunState.RUNS, 1, 0, why_not_ready="slow", restarts=2)
    assert status_text._run_text(run, is_holder=True).startswith("running, not ready: slow, 2 automatic restarts")


def test_controls_offer_to_write(monkeypatch):
    monkeypatch.setattr(controls.faults, "targets", lambda *_, **__: ["n1"])
    assert controls.Controls(None).line(SimpleNamespace(is_supervised=True), None).startswith(" W write demo keys")


def test_earlier_events_arrive_at_the_start_of_a_replay():
    events = [Event(1, "zraft", "n1", "b", number, number, 1, None, "gone", {}) for number in (1, 9)]
    assert [each.wall_ms for each in playback.past_arrivals(events, 5)] == [5, 9]


def test_last_frame_of_a_replay_lacks_the_keys(capsys):
    playback.play([], ["n1"], None, None, once=True)
    printed = capsys.readouterr().out
    assert "NODE" in printed
    assert "q quit" not in printed


@pytest.mark.parametrize(
    ("typed", "meant"),
    [("--http", "--http 2379"), ("--http -d", "--http 2379 -d"), ("--http 1", "--http 1"), ("-- a --http",) * 2],
)
def test_http_option_gets_the_default_port(typed, meant):
    assert commands._with_port(["cluster", "up", *typed.split()]) == ["cluster", "up", *meant.split()]


@pytest.mark.parametrize("unsaved", [[], ["ZRAFT_LOG_LEVEL"]])
def test_new_node_lists_unsaved_variables_only_if_there_are_any(settings, monkeypatch, unsaved):
    monkeypatch.setattr(host_options, "_unsaved", lambda _: unsaved)
    assert host_options.node_keys(settings, started=True).get("unsaved_variables") == (unsaved or None)


@pytest.mark.parametrize(
    ("mistakes", "finds_descendants", "warnings"),
    [([], True, ["of commands", "of nodes"]), (["wrong"], False, [hooks._ONLY_GROUPS])],
)
def test_hooks_check_looks_further_only_without_mistakes(
    settings, monkeypatch, capsys, *, mistakes, finds_descendants, warnings
):
    monkeypatch.setattr(hooks, "config_to_check", lambda _: settings)
    monkeypatch.setattr(hooks, "check_hooks", lambda _: (mistakes, []))
    monkeypatch.setattr(hooks, "check_commands", lambda _: ([], ["of commands"]))
    monkeypatch.setattr(hooks, "_of_running_nodes", lambda *_, **__: ["of nodes"])
    monkeypatch.setattr(hooks.family, "can_find_descendants", lambda: finds_descendants)
    with pytest.raises(ConfigError) if mistakes else nullcontext():
        hooks.check(as_json=True)
    assert json.loads(capsys.readouterr().out)["warnings"] == [*settings.warnings, *warnings]


@pytest.mark.parametrize("on_failure", [None, "retry"])
def test_program_has_on_failure_only_if_that_applies(on_failure):
    settings = MagicMock()
    settings.hooks.on_failure_of.return_value = on_failure
    keys = hooks._program_keys(settings, "follower", MagicMock(argv=[__file__]))
    assert keys.get("on_failure", "absent") == (on_failure or "absent")


@pytest.mark.parametrize(
    ("old", "new", "line"),
    [(["stop.command"], ["stop.command"], "stop's user is now b (was a)"), ([], ["stop.command"], ""), ([], [], "")],
)
def test_setting_gets_a_line_only_if_its_hook_stays(old, new, line):
    assert change_words._line(("stop.user", "a", "b"), SimpleNamespace(old=old, new=new)) == line


@pytest.mark.parametrize("as_json", [False, True])
def test_change_is_described_only_without_json(as_json):
    speaker = MagicMock(_as_json=as_json)
    editor.Editor._say_change(speaker, MagicMock(is_changed=False, answers={}, change=MagicMock(differences=())))
    assert speaker.say.called != as_json


def test_log_refuses_a_range_beyond_its_end(monkeypatch):
    monkeypatch.setattr(log, "_open_source", lambda *_: log._Source(log.Log("n1", 1, 3, True), None))
    with pytest.raises(NotFound, match="its log has 1 to 3"):
        log.show("n1", first=4)


def test_node_block_names_the_command_of_its_job(monkeypatch):
    monkeypatch.setattr(status_text, "job_of", lambda _: ("./job", 7))
    assert ["command", "./job", "(pid", "7)"] in [line.split() for line in status_text.block(LEADER)]


@pytest.mark.parametrize(
    ("role", "allowed"), [("monitor", "only the status"), ("admin", "no more than the role write")]
)
def test_key_with_a_prefix_says_what_its_role_still_allows(tmp_path, monkeypatch, capsys, role, allowed):
    def create_key_file(_config, path, name, role, *, prefix, **_):
        path.write_text(NODES)
        return Key(name, "public", role, prefix=prefix), False

    monkeypatch.setattr(key, "client_config", lambda _: None)
    monkeypatch.setattr(key, "create_key_file", create_key_file)
    file = tmp_path / "app.yaml"
    key.create("app", role=key.Role(role), prefix="app/", output=file, keep=True, as_json=True)
    printed = capsys.readouterr()
    assert json.loads(printed.out).items() >= {"name": "app", "role": role, "prefix": "app/", "file": str(file)}.items()
    assert f"zraft: note: with a prefix, the role {role} allows {allowed}\n" in printed.err


@pytest.mark.parametrize(
    ("option", "refusal"),
    [
        ("replace", "--replace needs a file, and standard output is none"),
        ("keep", "--keep: standard output is no file"),
    ],
)
def test_key_for_a_stream_refuses_options_that_need_a_file(monkeypatch, option, refusal):
    monkeypatch.setattr(key, "client_config", lambda _: None)
    with pytest.raises(ConfigError, match=refusal):
        key.create("app", role=key.Role.READ, output=key.Path("-"), **{option: True})


def test_watch_cleans_up_before_a_signal_ends_it(monkeypatch):
    steps = []
    monkeypatch.setattr(signal, "raise_signal", lambda number: steps.append((number, signal.getsignal(number))))
    before = signal.signal(signal.SIGTERM, signal.SIG_DFL)
    try:
        with pytest.raises(KeyboardInterrupt), follow._unwinding_at_signals():
            try:
                signal.getsignal(signal.SIGTERM)(signal.SIGTERM, None)
            finally:
                steps.append("cleanup")
    finally:
        signal.signal(signal.SIGTERM, before)
    assert steps == ["cleanup", (signal.SIGTERM, signal.SIG_DFL)]


@pytest.mark.parametrize(
    ("targets", "line"),
    [
        ([], ""),
        (["n1"], " W write demo keys  n1: K kill  S stop  P pause"),
        (["n2"], " W write demo keys  up/down: select a node to kill, stop, pause or isolate"),
    ],
)
def test_controls_offer_faults_only_for_a_target(monkeypatch, targets, line):
    monkeypatch.setattr(controls.faults, "targets", lambda *_, **__: targets)
    node = NodeRow("n1", "*", "LEADER", None, 0.0, LEADER, "")
    scene = SimpleNamespace(is_supervised=True, groups=(), nodes=[node])
    assert controls.Controls(None).line(scene, node) == line


def test_unit_of_a_gateway_runs_the_gateway_of_the_local_node(config_file, capsys):
    service.unit(config_file=config_file, gateway=True, listen="127.0.0.1:4")
    assert capsys.readouterr().out == service.gateway_unit_text(
        config.load(config_file), "n1", {"--listen": "127.0.0.1:4"}, insecure=False
    )


@pytest.mark.parametrize(
    ("origin", "is_noted"),
    [("ZRAFT_HOOKS_GRACE_MS", True), ("ZRAFT_LOG_LEVEL", False), ("/cluster.yaml:1", False), (None, False)],
    ids=["unset variable", "set variable", "file", "stopped node"],
)
def test_unit_notes_a_variable_that_only_the_running_node_has(config_file, monkeypatch, capsys, origin, is_noted):
    reports = {"n1": Report("", {"some.key": Setting(1, origin)})} if origin else {}
    monkeypatch.delenv("ZRAFT_HOOKS_GRACE_MS", raising=False)
    monkeypatch.setenv("ZRAFT_LOG_LEVEL", "info")
    monkeypatch.setenv("ZRAFT_SECURITY_PLAIN_TEXT", "true")
    monkeypatch.setattr(service.drift, "running", lambda _: {})
    monkeypatch.setattr(service.drift, "local_reports", lambda *_: reports)
    service.unit(config_file=config_file)
    printed = capsys.readouterr()
    assert printed.out == service.unit_text(config.load(config_file), "n1", None)
    assert (f"n1 runs with some.key from {origin}, which the unit lacks" in printed.err) == is_noted
