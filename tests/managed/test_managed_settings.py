"""``--managed`` and ``hooks.managed``: what is saved, shown and refused. A stand-in answers for the manager."""

import shlex
from pathlib import Path

import pytest
import yaml

from tests.support.executables import write_script
from zraft.cli import commands
from zraft.cluster import floating_ip
from zraft.cluster.launch import UpOptions, prepare
from zraft.config import Config, load
from zraft.config.effective import differences, settings_of
from zraft.config.job.definition import Job
from zraft.config.job.edit import JobEdit
from zraft.config.up_options import Additions
from zraft.errors import ConfigError
from zraft.floating_ip.address import parse_all
from zraft.hooks.checking import manager_check
from zraft.hooks.checking.host_loss import host_loss
from zraft.hooks.checking.host_loss_line import describe
from zraft.hooks.programs import hook_settings
from zraft.job import bundled
from zraft.job.flags import parse_flags
from zraft.job.set_line import set_line
from zraft.node import preflight_watch

FILE = Path("one/cluster.yaml")
WEB = ("--managed", "systemd:web.service")
PAIR = ("--leader-script", "./hook", "--follower-script", "./hook")
IP = ("--floating-ip", "192.0.2.7/24")


@pytest.fixture(autouse=True)
def faults(tmp_path, monkeypatch):
    """Two run directories, as of two hosts. The manager has the fault in the list that is returned."""
    found = []
    monkeypatch.chdir(tmp_path)
    write_script(tmp_path / "hook")
    Path("vars").write_text("DOCKER_HOST=unix:///run/other.sock\n")
    for name in ("one", "two"):
        prepare(UpOptions(directory=Path(name), nodes=1), {}, lambda _: True).lock.release()
    monkeypatch.setattr(floating_ip, "checked", parse_all)
    monkeypatch.setattr(floating_ip, "obstacle", lambda addresses, of_cluster: None)
    monkeypatch.setattr(Config, "spans_hosts", True)
    monkeypatch.setattr(manager_check, "_ask", lambda config, job, nodes: "".join(found))
    return found


def job_set(*flags, directory="one"):
    return commands.run(["job", "set", "--dir", directory, *flags])


def saved(file=FILE):
    return Job.of(load(file, env={}).hooks)


def written():
    return yaml.safe_load(FILE.read_text()).get("hooks")


def loss_of(config):
    return host_loss(hook_settings(config, "n1", {}), config.election.timeout_upper_ms)


def by_hand(hooks):
    FILE.write_text(f"{FILE.read_text()}hooks: {{{hooks}}}\n")
    return load(FILE, env={})


def test_flag_saves_one_key():
    assert job_set(*WEB) == 0
    assert written() == {"managed": "systemd:web.service"}


def test_key_stands_for_a_job_with_a_follower_hook_of_the_user_that_blocks():
    config = by_hand("managed: 'docker:web'")
    settings = hook_settings(config, "n1", {})
    job = Job.of(config.hooks)
    assert job.leader.words[-2:] == ("run", "docker:web")
    assert job.follower.words[-2:] == ("kill", "docker:web")
    assert bundled.is_own(job.follower)
    assert settings.cleanup.blocks
    assert settings.programs["leader"].group_file == settings.programs["follower"].group_file != ""
    assert settings.handover_ms == 1_000 + 5_000 + 500 + 5_000 + 500
    assert settings.stop_grace_ms == 120_000


@pytest.mark.parametrize("others", [(), IP])
@pytest.mark.parametrize("timeout", [(), ("--follower-timeout", "8")])
def test_pair_does_not_inherit_the_short_timeout(others, timeout):
    assert job_set(*WEB, *others, *timeout) == 0
    assert job_set(*PAIR) == 0
    assert job_set(*PAIR, *others, directory="two") == 0
    assert saved().hooks() == saved("two/cluster.yaml").hooks()
    assert hook_settings(load(FILE, env={}), "n1", {}).programs["follower"].timeout_ms == 60_000


@pytest.mark.parametrize("others", [(), IP])
@pytest.mark.parametrize(
    "before",
    [(*PAIR, "--follower-timeout", "50", "--leader-mode", "oneshot"), ("--stop-signal", "QUIT", "--", "./hook")],
)
def test_service_replaces_both_hooks_with_their_settings(before, others):
    assert job_set(*others, *before) == 0
    assert job_set(*WEB) == 0
    assert job_set(*WEB, *others, directory="two") == 0
    assert saved() == saved("two/cluster.yaml")


def test_command_replaces_the_service_and_its_follower_hook():
    assert job_set(*WEB) == 0
    assert job_set("--", "./hook") == 0
    assert written().keys() == {"leader"}


def test_floating_ip_comes_and_goes_beside_the_service():
    assert job_set(*WEB) == 0
    assert job_set(*IP) == 0
    assert saved().leader.floating_ips.addresses == saved().follower.floating_ips.addresses == IP[1:]
    assert saved().leader.managed == saved().follower.managed == WEB[1]
    assert saved().follower.timeout_ms == 5_000
    assert job_set("--floating-ip", "none") == 0
    assert written() == {"managed": WEB[1]}


@pytest.mark.parametrize("removal", [["job", "remove"], ["job", "set", "--managed", "none"]])
def test_service_is_removed(removal):
    assert job_set("--managed", "supervisord:web") == 0
    assert commands.run([*removal, "--dir", "one"]) == 0
    assert not written()


@pytest.mark.parametrize("manager", ["systemd", "supervisord"])
@pytest.mark.parametrize(
    "flags",
    [
        (),
        IP,
        ("--leader-check", "./hook", "--grace", "9", "--stop-grace", "300"),
        ("--power-off-script", "./hook", "--on-power-off-failure", "wait"),
        ("--script-env-file", "vars", "--follower-timeout", "8", *IP),
    ],
)
def test_shown_line_gives_another_host_the_same_job(manager, flags):
    assert job_set("--managed", f"{manager}:web-$ZRAFT_NODE", *flags) == 0
    line, without_flag = set_line(load(FILE, env={}))
    assert not without_flag
    assert f"--managed '{manager}:web-$ZRAFT_NODE'" in line
    assert job_set(*shlex.split(line)[3:], directory="two") == 0
    assert set_line(load("two/cluster.yaml", env={})) == (line, [])
    assert saved("two/cluster.yaml").check == saved().check
    assert saved("two/cluster.yaml").power_off == saved().power_off


def test_same_flag_again_changes_nothing(capsys):
    assert job_set(*WEB, *IP, "--follower-timeout", "8") == 0
    text = FILE.read_text()
    assert job_set(*WEB) == 0
    assert FILE.read_text() == text
    assert "unchanged" in capsys.readouterr().out


def test_service_needs_no_directory_in_common_with_a_hook(capsys):
    assert job_set(*WEB, "--power-off-script", "./hook") == 0
    assert "director" not in capsys.readouterr().err


def test_advice_on_a_long_failover_names_the_flag():
    assert job_set(*PAIR) == 0
    assert job_set(*WEB, directory="two") == 0
    pair, service = (describe(loss_of(load(f"{name}/cluster.yaml", env={}))) for name in ("one", "two"))
    assert "use -- CMD or --managed" in pair
    assert service.endswith("about 15.7 s after the loss of its host")


@pytest.mark.parametrize(
    ("hooks", "edit", "variables", "origin"),
    [
        ("leader: /bin/true", JobEdit(managed="supervisord:a", directory="/usr"), {}, "--managed"),
        ("managed: 'docker:a'", JobEdit(leader=Path("/bin/true")), {}, "--leader-script"),
        ("", JobEdit(), {"ZRAFT_HOOKS_MANAGED": "docker:a"}, "ZRAFT_HOOKS_MANAGED"),
    ],
)
def test_what_differs_from_the_file_has_its_flag_or_variable_as_origin(hooks, edit, variables, origin):
    of_file = settings_of(by_hand(hooks))
    running = settings_of(load(FILE, env=Additions().with_edit(edit).added_to(variables)))
    changed = {key: new.origin for key, _, new in differences(of_file, running) if key in running}
    assert "hooks.managed" in changed
    assert set(changed.values()) == {origin}


def test_both_hooks_get_the_variables():
    assert job_set(*WEB, "--script-env-file", "vars") == 0
    assert saved().follower.env_file == saved().leader.env_file == str(Path("vars").absolute())


@pytest.mark.parametrize(
    "flags",
    [
        ("--", "./hook"),
        ("--follower-script", "./hook"),
        ("--stop-signal", "QUIT"),
        ("--leader-mode", "any"),
        ("--on-follower-failure", "retry"),
        ("--on-success", "restart"),
    ],
)
def test_flag_that_does_not_go_with_a_service_is_refused(flags):
    with pytest.raises(ConfigError, match=f"{flags[0]}.*(exclude each other|does not go with)"):
        job_set(*WEB, *flags)
    assert not written()


@pytest.mark.parametrize(
    ("hooks", "words"),
    [
        ("managed: nginx", "must name a manager"),
        ("managed: 'docker:a', leader: /bin/true", "hooks.leader: does not go with"),
        ("managed: 'docker:a', stop: /bin/true", "hooks.stop: does not go with"),
        ("leader: {cwd: /usr}", "run: missing"),
    ],
)
def test_mistake_in_the_file_is_named(hooks, words):
    with pytest.raises(ConfigError, match=words):
        by_hand(hooks)


def test_fault_of_the_service_is_refused_before_saving(faults):
    faults.append("web.service starts by itself")
    with pytest.raises(ConfigError, match=r"--managed: web\.service starts by itself"):
        job_set(*WEB)
    assert not written()


def test_later_fault_refuses_neither_a_start_nor_another_flag(faults):
    assert job_set(*WEB) == 0
    faults.append("web.service starts by itself")
    prepare(UpOptions(directory=Path("one")), {}, lambda _: True).lock.release()
    assert job_set("--grace", "7") == 0
    with pytest.raises(ConfigError, match="starts by itself"):
        commands.run(["hooks", "check", "--config", str(FILE)])


def test_later_fault_reaches_the_preflight_check(monkeypatch):
    monkeypatch.setattr(preflight_watch, "EVERY_S", 0)

    def ask():
        watch.close()
        return "web.service starts by itself"

    monkeypatch.setattr(preflight_watch.threading.Thread, "start", lambda _: None)
    watch = preflight_watch.PreflightWatch(None, ask_manager=ask)
    assert watch.failure == ""
    watch._repeat()
    assert watch.failure == "web.service starts by itself"


def test_nodes_of_one_machine_need_a_service_each(monkeypatch):
    monkeypatch.setattr(Config, "spans_hosts", False)
    prepare(UpOptions(directory=Path("three"), nodes=3), {}, lambda _: True).lock.release()
    with pytest.raises(ConfigError, match=r"put \$ZRAFT_NODE into the name"):
        job_set(*WEB, directory="three")
    assert job_set("--managed", "systemd:web@$ZRAFT_NODE", directory="three") == 0


def test_first_start_saves_the_service():
    edit = parse_flags(None, None, None, None, managed="supervisord:web", grace_s=7)
    prepare(UpOptions(directory=Path("new"), nodes=1, edit=edit), {}, lambda _: True).lock.release()
    assert job_set("--managed", "supervisord:web", "--grace", "7") == 0
    assert saved("new/cluster.yaml") == saved()
