"""``-- CMD`` from the typed words to the order of the guard, and what a start says about scripts."""

import json
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
import yaml

from tests.support.executables import write_script
from zraft import config
from zraft.cli import commands
from zraft.cluster.launch import UpOptions, prepare
from zraft.config.up_options import Additions, steps_of
from zraft.errors import ConfigError
from zraft.floating_ip.command_line import Call, setting_text
from zraft.hooks.deciding.health_check import CheckSettings, CheckState
from zraft.hooks.programs import HookSettings, Program, RunContext, hook_settings, run_order
from zraft.hooks.running import echo
from zraft.job.checking import summary
from zraft.job.flags import as_words, parse_flags
from zraft.job.script_env import with_all_variables
from zraft.supervisor.output import Prefixer, QuietPrinter, ScriptLog, recorded
from zraft.supervisor.process import with_own_code

RUN = Path(".zraft")
FILE = RUN / "cluster.yaml"


@pytest.fixture(autouse=True)
def here(place, monkeypatch):
    (made := place / "shop").mkdir()
    monkeypatch.chdir(made)
    write_script(made / "job")
    return made


def up(*job, leader=None, follower=None, env_file=None, check=None, grace=None, directory=RUN, **more):
    scripts = parse_flags(
        leader, follower, None, env_file, check, job=job or None, grace_s=grace, run_directory=directory
    )
    launch = prepare(UpOptions(edit=scripts, directory=directory, **more), {}, lambda _: True)
    launch.lock.release()
    return launch._replace(settings=config.load(launch.settings.path, env=launch.environment))


def order_of(launch):
    return run_order(
        hook_settings(launch.settings, "n1", {}), "leader", 1, RunContext("leader", None, 1, "election", "n1", None, 1)
    )


def saved():
    return yaml.safe_load(FILE.read_text())["hooks"]


@pytest.mark.parametrize("is_new", [True, False])
def test_job_is_short_for_ordinary_keys(is_new):
    if not is_new:
        up()
    assert not [each for each in up("./job", "a b", follower="job", check="./job x", grace=1.5).notes if "note" in each]
    assert saved() == {
        "grace_ms": 1_500,
        "leader": {
            "run": ["/bin/sh", "-c", "exec ./job 'a b'"],
            "cwd": "..",
            "mode": "service",
            "inherit_env": True,
        },
        "follower": {"run": "../job", "cwd": "..", "inherit_env": True},
        "check": {"run": ["/bin/sh", "-c", "exec ./job x"], "cwd": "..", "inherit_env": True},
    }


def test_job_for_a_configuration_file_is_the_same_and_not_saved():
    up()
    before, launch = FILE.read_text(), up("./job", grace=2, file=FILE, directory=None)
    assert FILE.read_text() == before and len(launch.notes) == 2
    assert order_of(launch) == order_of(up("./job", grace=2))


def test_arguments_stay_text():
    words = ["", "a  b", "$HOME", "it's $(date)", "*", "--", "x\ny", "&>", "é🎉", "007", "~", "\\"]
    order = order_of(up("A=1 2", "sh", "-c", 'printf "%s|" "$A" "$@"', "name", *words))
    assert subprocess.check_output(order["argv"], env=order["env"], text=True) == "|".join(["1 2", *words, ""])


@pytest.mark.parametrize(
    ("job", "more", "why"),
    [
        (["./job"], {"leader": "job"}, "exclude each other"),
        (["A=1"], {}, "no command after --"),
        (["sh job"], {}, "leave out the quotes"),
        (["no-such-program"], {}, "-- CMD: no-such-program: no such program"),
        (["sh", "typo.sh"], {}, "no such file for sh"),
        (["./job", "x" * 70_000], {}, "over 64 KiB"),
        (["./job"], {"grace": 0}, "--grace: must be"),
    ],
)
def test_bad_job_is_refused_before_anything_is_written(job, more, why):
    with pytest.raises(ConfigError, match=why):
        up(*job, **more)
    assert not RUN.exists()


@pytest.mark.medium
def test_inherited_values_reach_the_job_and_are_shown_nowhere(monkeypatch, capsys):
    monkeypatch.delenv("PYTHONSAFEPATH", raising=False)
    for name, value in with_own_code(
        {"TOKEN": "s3cret", "DB": "shell", "ZRAFT_DEBUG": "1", "_ZRAFT_ECHO": "1"}
    ).items():
        monkeypatch.setenv(name, value)
    Path("vars").write_text("DB=file\n")
    env = order_of(up("./job", env_file="vars"))["env"]
    assert (env["TOKEN"], env["DB"]) == ("s3cret", "file")
    assert not env.keys() & {"ZRAFT_DEBUG", "_ZRAFT_ECHO", "PYTHONSAFEPATH"}
    commands.run(["hooks", "run", "leader", "--dry-run"])
    commands.run(["service", "unit", "--id", "n1"])
    said = "".join(capsys.readouterr())
    assert "s3cret" not in said + FILE.read_text() and "DB=file" in said and "environment of systemd" in said


def test_check_inherits_too():
    check = CheckState(CheckSettings(("/c",), "n1", "c", {"TOKEN": "s3cret"}, "/", 2, 1, 1, 1, inherits_env=True))
    assert check.tick(0)["env"]["TOKEN"] == "s3cret"


def test_words_after_the_dashes_belong_to_the_job_or_are_a_token():
    with pytest.raises(ConfigError, match="-- CMD: no-such-program"):
        commands.run(["cluster", "up", "--", "no-such-program", "--help"])
    with pytest.raises(ConfigError, match="unexpected extra argument"):
        commands.run(["cluster", "up", "./job"])
    with pytest.raises(ConfigError, match="TOKEN"):
        commands.run(["join", "--listen", "tcp://127.0.0.1:7100", "--", "zraft1abc"])
    assert commands._with_port(words := ["cluster", "up", "--", "./job", "--http"]) == words


def test_file_of_the_last_release_runs_its_script_as_before(here, monkeypatch):
    monkeypatch.setenv("TOKEN", "s3cret")
    up()
    FILE.write_text(f"{FILE.read_text()}hooks:\n  leader: {here}/job\n")
    order = order_of(launch := up())
    assert (order["argv"], order["cwd"]) == ([f"{here}/job", "leader", "leader", "n1", "1"], f"{here}/.zraft")
    assert "TOKEN" not in order["env"] and not order["ends_at_exit"]
    line = f"Leader hook: {here}/job; in {here}/.zraft"
    assert summary.start_lines(launch.settings) == [line]


def test_start_says_what_runs_and_a_log_gets_no_arguments(here):
    settings = up("./job", "--password=x").settings
    line = f"Job: ./job --password=x; in {here}; variables: inherited from this environment; mode: service"
    assert summary.start_lines(settings) == [line]
    assert summary.start_lines(settings, is_for_log=True) == [line.replace(" --password=x", "")]


def test_copy_of_a_project_runs_its_own_job(here, monkeypatch):
    Path(".env").touch()
    up("./job", follower="job", env_file=".env")
    monkeypatch.chdir(copy := shutil.copytree(here, here.with_name("copy")))
    hooks = up().settings.hooks
    assert (hooks.leader.cwd, hooks.leader.env_file, hooks.follower.run) == (
        f"{copy}",
        f"{copy}/.env",
        (f"{copy}/job",),
    )


@pytest.mark.parametrize("directory", [RUN, Path("../state")])
def test_job_follows_a_current_link(here, monkeypatch, directory):
    """As in Supervisor/supervisor#152 and Unitech/pm2#1663."""
    (current := here.with_name("current")).symlink_to(here)
    monkeypatch.setenv("PWD", str(current))
    up("./job", follower="job", directory=directory)
    hooks = up(directory=directory).settings.hooks
    assert (hooks.leader.cwd, hooks.follower.run) == (str(current), (f"{current}/job",))


@pytest.mark.parametrize(
    ("line", "names"),
    [
        ('./job $PORT "${WORKERS:-1}" $HOME $ZRAFT_NODE $1', "$PORT, $WORKERS"),
        ("PORT=$PORT ./job", "$PORT"),
        ("sh -c './job $PORT'", "$PORT"),
        ("A=1; for b in 1; do read -r c; ./job $A $b $c '$NF' \\$X \"\\$Y\"; done", ""),
        (". ./job; ./job $PORT", ""),
    ],
)
def test_variables_that_a_command_lacks_get_one_note(monkeypatch, line, names):
    monkeypatch.setenv("PORT", "80")
    notes = [each.partition(";")[0] for each in up(leader=line).notes]
    assert notes == [f"note: --leader-script does not get {names}"] * bool(names)


def test_unread_env_file_gets_a_note():
    Path(".env").write_text("PORT=80\n")
    (note,) = up(leader="./job $PORT").notes
    assert "$PORT, the variables of" in note and "--script-env-file" in note
    assert not [each for each in up(leader="./job $PORT", env_file=".env").notes if "note" in each]


@pytest.mark.parametrize(
    ("line", "kept"),
    [
        ("ls 'a|b' >log 2>&1", "exec ls 'a|b' >log 2>&1"),
        ("A=1 ls x", "A=1 exec ls x"),
        *((each, each) for each in ("ls || ls", "! ls", "test -e x", "exec ls", "ls $(ls); ls", "ls\nls", "$X y")),
    ],
)
def test_check_that_is_one_program_replaces_its_shell(line, kept):
    assert up(check=line).settings.hooks.check.run[2] == kept


def test_redirection_of_bash_is_warned_of():
    is_bash = subprocess.check_output(["/bin/sh", "-c", 'printf "$BASH_VERSION"'])
    assert ("2>&1" in " ".join(up(check="ls &>log").notes)) is not bool(is_bash)
    assert "2>&1" not in " ".join(up(check="ls '&>'").notes)
    assert ("2>&1" in " ".join(up("sh", "-c", "ls 'a' &>log").notes)) is not bool(is_bash)


def test_hook_in_place_of_a_job_says_what_it_resets():
    up("./job")
    assert "the new leader hook resets mode, inherit_env;" in " ".join(up(leader="job").notes)
    assert saved() == {"leader": {"run": "../job", "cwd": ".."}}
    assert "resets" not in " ".join(up("./job").notes)


def test_advice_names_the_directory_of_the_job_and_a_way_to_more_nodes(here):
    up()
    with pytest.raises(ConfigError, match="zraft cluster add 2"):
        up(nodes=5)
    FILE.write_text(f"{FILE.read_text()}hooks:\n  leader: sh job\n")
    with pytest.raises(ConfigError, match=f'cwd: "{here}"$'):
        up()


@pytest.mark.parametrize("is_json", [False, True])
def test_script_log_has_only_the_output_of_the_users_scripts(is_json):
    messages = ["hook follower #1 started: bundled script", "hook follower #1 | follows", "hook leader #2 started"]
    messages += ["hook leader #2 |   a | b", "key is hook leader #2 | x", "hook leader #2 ended: exit code 0"]
    time = "2026-01-02T03:04:05.678Z"
    lines = [
        json.dumps({"time": time, "message": each}) if is_json else f"{time} INFO    n1 -    t1 {each}"
        for each in messages
    ]
    Path("n1.log").write_text("\n".join([*lines, '{"cut off\n']))
    with closing(ScriptLog("n1", Path("n1.log"))) as log:
        assert recorded([log], 2) == [(time[:-1], "n1", "  a | b")]


def test_quiet_supervisor_prints_the_last_words_of_a_job():
    with open("screen", "wb") as screen:
        printer = QuietPrinter(screen.fileno(), Prefixer(["n1"], colour=False))
        printer.line("n1", echo.encode(echo.Printed("the monitor shows this", 1)).rstrip())
        printer.signalled()
        for text in ("a line of the log", echo.encode(echo.Printed("bye", 2)).rstrip()):
            printer.line("n1", text)
        printer.close(10)
    assert Path("screen").read_text().partition(" ")[2] == "n1    | bye\n"  # After the time.


@pytest.mark.parametrize("first", [(), ("A=1 2",)])
def test_job_gets_a_variable_with_a_dot_and_exactly_its_arguments(here, monkeypatch, first):
    monkeypatch.setenv("spring.profiles.active", "prod")
    program = "import os, sys; print(os.environ['spring.profiles.active'], os.environ['PWD'], sys.argv[1:])"
    order = order_of(up(*first, sys.executable, "-c", program, "a b", "$HOME"))
    assert subprocess.check_output(order["argv"], env=order["env"], text=True) == f"prod {here} ['a b', '$HOME']\n"


@pytest.mark.parametrize("line", ["exec a $B", "exec a | b", "exec a; b", "a", "exec ./a=b", "exec a *", "exec 'a"])
def test_line_that_needs_the_shell_keeps_it(line):
    argv = ["/bin/sh", "-c", line, "leader"]
    assert with_all_variables(argv, {"a.b": "1"}, "/") == (argv, {"a.b": "1"})


def test_large_environment_reaches_a_job_behind_a_floating_ip():
    variables = {f"a.{number}": '"é' * 10_000 for number in range(3)}
    holder = ("/usr/bin/env", "zraft-floating-ip", "10.0.0.9/24", "--")
    job = Program((*holder, "/bin/sh", "-c", "exec job"), addresses=Call.of((*holder, "job")), inherits_env=True)
    settings = HookSettings("n1", "c", {"leader": job}, 1, variables, "/c", {})
    order = run_order(settings, "leader", 1, RunContext("leader", None, 1, "election", "n1", None, 1))
    subprocess.run(["/usr/bin/env", "true"], env=order["env"], check=True)  # The kernel takes each variable.
    assert json.loads(setting_text(order["env"]))["env"].items() >= variables.items()
    assert order["argv"][-4:] == ["--", "/usr/bin/env", "--", "job"]


def test_restart_and_stop_signal_are_saved_and_reach_the_guard():
    scripts = parse_flags("./job", None, None, None, on_success="Restart", stop_signal="sigquit", run_directory=RUN)
    prepare(UpOptions(edit=scripts, directory=RUN), {}, lambda _: True).lock.release()
    assert (saved()["leader"]["on_success"], saved()["leader"]["stop_signal"]) == ("restart", "QUIT")
    order = order_of(up())
    assert (order["ends_at_exit"], order["stop_signal"], order["daemon_within_ms"]) == (True, 3, 0)


@pytest.mark.parametrize(
    ("flags", "message"),
    [({"on_success": "always"}, "--on-success: "), ({"stop_signal": "QUITE"}, "--stop-signal: ")],
)
def test_wrong_keyword_of_a_job_is_refused(flags, message):
    with pytest.raises(ConfigError, match=message):
        parse_flags(None, None, None, None, job=("./job",), **flags)


def test_leader_check_is_a_check_until_a_plain_one_replaces_it():
    scripts = parse_flags(None, None, None, None, leader_check="./job x", job=("./job",), run_directory=RUN)
    assert "--leader-check 'exec ./job x'" in as_words(scripts)
    prepare(UpOptions(edit=scripts, directory=RUN), {}, lambda _: True).lock.release()
    assert saved()["check"] == {
        "run": ["/bin/sh", "-c", "exec ./job x"],
        "cwd": "..",
        "inherit_env": True,
        "only_leader": True,
    }
    assert up().settings.hooks.check.only_leader
    assert not up(check="./job y").settings.hooks.check.only_leader and "only_leader" not in saved()["check"]
    with pytest.raises(ConfigError, match="exclude each other"):
        parse_flags(None, None, None, None, "./job", leader_check="./job")


@pytest.mark.parametrize(
    ("signal_to", "value", "origin"),
    [("Main", "main", "--signal-to"), ("all", "all", "--signal-to"), (None, "group", None)],
)
def test_signal_to_reaches_nodes_whose_file_is_not_changed(signal_to, value, origin):
    Path("own.yaml").write_text("nodes: [{id: n1, peer: 'ipc://p', client: 'ipc://c', events: 'ipc://e'}]\n")
    edit = parse_flags(None, None, None, None, job=("./job",), signal_to=signal_to)
    settings = config.load(Path("own.yaml"), env=Additions(steps_of(edit)).added_to({}))
    assert settings.hooks.program("leader").sigterm == value
    assert settings.origins.get("hooks.leader.sigterm") == origin


def test_signal_to_refuses_other_words():
    with pytest.raises(ConfigError, match="--signal-to: must be main, group or all|--signal-to: must be main or group"):
        parse_flags(None, None, None, None, signal_to="mixed")
