"""The flags for scripts, from the typed text to the settings of the nodes; no node is started."""

import shlex
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.support.executables import write_script
from zraft import config
from zraft.cluster.job import hook_notes
from zraft.cluster.launch import Launch, UpOptions, prepare
from zraft.config import HookProgram
from zraft.config.job.definition import Job
from zraft.config.schema import scripts_of
from zraft.errors import ConfigError
from zraft.job import bundled
from zraft.job.flags import as_words, parse_flags

FILE = Path(".zraft/cluster.yaml")


@pytest.fixture(autouse=True)
def here(place: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (made := place / "my shop 🛒").mkdir()
    monkeypatch.chdir(made)
    write_script(made / "lead.sh")
    (made / ".env").write_text("COLOUR=blue\n")
    return made


def up(leader=None, follower=None, mode=None, env_file=None, **more) -> Launch:
    where = {} if "file" in more else {"directory": FILE.parent}
    options = UpOptions(edit=parse_flags(leader, follower, mode, env_file), **where | more)
    launch = prepare(options, {}, lambda _: True)
    launch.lock.release()
    return launch


def of_nodes(launch: Launch) -> config.Hooks:
    return config.load(launch.settings.path, env=launch.environment).hooks


def saved() -> dict:
    return yaml.safe_load(FILE.read_text()).get("hooks") or {}


def edit(hooks: str) -> None:
    up()
    FILE.write_text(f"{FILE.read_text()}hooks:\n{hooks}")


@pytest.mark.parametrize("is_new", [True, False])
@pytest.mark.parametrize(
    "line", ["sh lead.sh", "echo \"a: {b}\" '#c' $HOME \\\\ é🎉\x7f\u2028 | cat\ntrue", "true", "{ true; }"]
)
def test_command_is_saved_as_typed_with_its_directory(here: Path, line: str, is_new: bool) -> None:
    if not is_new:
        up()
    (here / ".env").unlink()
    assert not [note for note in up(line).notes if note.startswith("note")]
    assert saved() == {"leader": {"run": ["/bin/sh", "-c", line], "cwd": ".."}}


@pytest.mark.parametrize("name", ["sh lead.sh", "none", "true", "it's; $odd"])
def test_existing_file_is_a_path_whatever_its_name(here: Path, name: str) -> None:
    write_script(here / name)
    up(name)
    assert saved() == {"leader": {"run": f"../{name}", "cwd": ".."}}


def test_directory_hides_no_program(here: Path) -> None:
    for name in ("true", "hooks"):
        (here / name).mkdir()
    assert of_nodes(up("true")).leader.run[2] == "true"
    with pytest.raises(ConfigError, match="is a directory"):
        up("hooks")


@pytest.mark.parametrize("text", ["./laed.sh", "laed.sh", "sh laed.sh", "shh lead.sh", " ", "echo \udcff"])
def test_mistyped_script_changes_nothing(text: str) -> None:
    with pytest.raises(ConfigError, match="^--follower-script: "):
        up(follower=text)
    assert not FILE.parent.exists()
    up("./lead.sh")
    before = FILE.read_text()
    for more in ({}, {"fresh": True}, {"file": FILE}):
        with pytest.raises(ConfigError, match="^--follower-script: "):
            up(follower=text, **more)
    assert FILE.read_text() == before


def test_command_keeps_the_other_keys_and_comments(here: Path) -> None:
    edit("  leader:\n    run: ../lead.sh\n    mode: service\n    env: {A: b}  # mine\n")
    up("sh lead.sh")
    assert saved()["leader"] == {
        "run": ["/bin/sh", "-c", "sh lead.sh"],
        "env": {"A": "b"},
        "cwd": "..",
    }
    assert "# mine" in FILE.read_text()


def test_saved_file_moves_to_the_typed_directory_only_if_it_is_given_again(here: Path) -> None:
    edit("  leader: ../lead.sh\n")
    assert of_nodes(up()).program("leader") == HookProgram((f"{here}/lead.sh",))
    assert any(f"the leader hook now runs in {here} instead of {here}/.zraft;" in note for note in up("lead.sh").notes)
    assert of_nodes(up()).leader.cwd == str(here)


def test_none_removes_a_script_for_later_starts_too(here: Path) -> None:
    up("sh lead.sh", "./lead.sh", "service", ".env")
    launch = up("none")
    assert any(f"sh lead.sh, with env_file {here}/.env, is no longer in" in note for note in launch.notes)
    assert [*saved()] == ["follower"]
    assert all(bundled.is_default(Job.of(of_nodes(each)).leader) for each in (launch, up(), up("none")))
    up(follower="none")
    assert saved() == {}
    up("./lead.sh")
    assert saved() == {"leader": {"run": "../lead.sh", "cwd": ".."}}


def test_flags_for_a_file_reach_the_nodes_and_leave_the_file(here: Path) -> None:
    edit("  follower: ../lead.sh\n")
    before = FILE.read_text()
    launch = up("sh lead.sh", "none", "service", ".env", file=FILE)
    hooks = of_nodes(launch)
    assert hooks.leader == HookProgram(
        ("/bin/sh", "-c", "sh lead.sh"), "service", cwd=str(here), env_file=f"{here}/.env"
    )
    assert hooks.follower is None
    assert sum("for this start only" in note for note in launch.notes) == 4
    assert FILE.read_text() == before


def test_env_file_is_set_for_each_script_and_removed_again(here: Path) -> None:
    edit("  leader: ../lead.sh\n  stop: {run: ../lead.sh, env_file: /dev/null/old}\n  check: ../lead.sh\n")
    assert any(".env instead of /dev/null/old" in note for note in up(env_file=".env").notes)
    assert saved() == {key: {"run": "../lead.sh", "env_file": "../.env"} for key in ("leader", "stop", "check")}
    assert of_nodes(up(follower="true")).follower.env_file == f"{here}/.env"
    up(env_file="none")
    assert not [each for each in scripts_of(of_nodes(up())).values() if each.env_file]


@pytest.mark.parametrize(("leader", "file", "why"), [(None, ".env", "there is no job"), ("true", ".evn", r"\.evn")])
def test_env_file_needs_a_script_and_must_exist(leader: str | None, file: str, why: str) -> None:
    with pytest.raises(ConfigError, match=why):
        up(leader, env_file=file)
    assert not FILE.parent.exists()


def test_words_repeat_the_flags_for_another_host(here: Path) -> None:
    words = shlex.split(as_words(parse_flags("sh 'lead.sh' | cat", "none", None, ".env")))
    assert words == [
        "--leader-script",
        "sh 'lead.sh' | cat",
        "--follower-script",
        "none",
        "--script-env-file",
        f"{here}/.env",
    ]


def test_variables_that_a_script_lacks_are_named_without_values() -> None:
    def notes(launch: Launch, **more: str) -> list[str]:
        variables = {"COLOUR": "blue", "TZ": "UTC", **more}
        return [*hook_notes.missing_variables(launch.settings, variables, Path(".env"))]

    assert notes(up()) == []
    assert notes(up("true")) == [
        "the leader hook does not get COLOUR of .env, which is for the nodes; add --script-env-file .env"
    ]
    assert "a file without ZRAFT_ variables" in notes(up(), ZRAFT_LOG_LEVEL="INFO")[0], "an env_file may have none"
    assert notes(up(env_file=".env")) == []


def test_detached_start_says_where_the_output_is() -> None:
    assert hook_notes.output_lines(up().settings, "") == []
    assert hook_notes.output_lines(up("true").settings, "--dir d")[0].endswith("zraft job logs --follow --dir d")
    silent = config.load(FILE, env={"ZRAFT_LOG_LEVEL": "warning"})
    assert "drops the output" in hook_notes.output_lines(silent, "")[0]


def test_git_ignores_a_new_run_directory() -> None:
    if shutil.which("git") is None:
        pytest.skip("GIT IS MISSING")
    up()
    subprocess.run(["git", "init", "--quiet"], check=True)
    listed = subprocess.check_output(["git", "ls-files", "--others", "--exclude-per-directory=.gitignore"], text=True)
    assert listed.split() == [".env", "lead.sh"]


def test_files_and_rules_of_the_user_are_not_hidden_from_git() -> None:
    """As in pytest-dev/pytest#4394, where a cache in the project's own directory hid the whole project."""
    rules = FILE.with_name(".gitignore")
    up()
    rules.write_text("data/\n")
    up(fresh=True)
    assert rules.read_text() == "data/\n"
    rules.rename(FILE.with_name("notes.txt"))
    up(fresh=True)
    assert not rules.exists()


def test_start_period_is_saved_with_the_check_and_needs_one() -> None:
    def start(check, seconds) -> None:
        scripts = parse_flags(None, None, None, None, check, start_period_s=seconds)
        prepare(UpOptions(directory=FILE.parent, edit=scripts), {}, lambda _: True).lock.release()

    with pytest.raises(ConfigError, match="--start-period: there is no check"):
        start(None, 9)
    with pytest.raises(ConfigError, match="--start-period: must be from"):
        start("lead.sh", float("nan"))
    start("lead.sh", 9)
    assert saved()["check"]["start_period_ms"] == 9_000
    start(None, 0.5)
    assert saved()["check"]["start_period_ms"] == 500
