"""Which follower hooks block a takeover, however they are given, and how hosts compare that."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from zraft.cluster.run_directory import places_and_scripts
from zraft.config import Config, load
from zraft.config.effective import report_of
from zraft.config.up_options import Additions, steps_of
from zraft.hooks.programs import hook_settings
from zraft.job import bundled, compare
from zraft.job.flags import parse_flags
from zraft.job.saving import unkept

ROOT = Path(__file__).parents[2]
NODES = (
    "nodes: [{id: n1, peer: 'tcp://127.0.0.1:7101', client: 'tcp://127.0.0.1:7201', events: 'tcp://127.0.0.1:7301'}]\n"
)
PATHS = {"ZRAFT_SCRIPT_LEADER_PATH": "/start", "ZRAFT_SCRIPT_FOLLOWER_PATH": "/stop"}
SHORT_MS = 6_500
LONG_MS = 67_000


def configured(place: Path, hooks: str, env: dict[str, str] | None = None) -> Config:
    file = place / "cluster.yaml"
    file.write_text(f"{NODES}hooks: {{{hooks}}}\n")
    return load(file, env=env or {})


def wait_of(config: Config) -> tuple[bool, int]:
    settings = hook_settings(config, "n1", {})
    return settings.cleanup.blocks, settings.handover_ms


@pytest.mark.parametrize(
    ("flag", "wait"),
    [(None, (True, LONG_MS)), ("block", (True, LONG_MS)), ("retry", (False, SHORT_MS)), ("ignore", (False, SHORT_MS))],
)
def test_hooks_from_variables_block_unless_the_flag_opts_out(tmp_path, flag, wait):
    edit = parse_flags(None, None, None, None, on_follower_failure=flag)
    assert wait_of(configured(tmp_path, "", Additions(steps_of(edit)).added_to(PATHS))) == wait


def test_flag_that_is_not_saved_names_the_policy_of_the_file(tmp_path):
    file = Path(configured(tmp_path, "leader: /start, follower: /stop").path)
    edit = parse_flags(None, None, None, None, on_follower_failure="retry")
    (note,) = unkept(file, file.read_text(), edit, {}).values()
    assert note == f"note: on_failure of the follower hook: retry, for this start only; {file} names block"


@pytest.mark.parametrize("sample", ["scripts/follower.sh", "config/docker/hooks/follower"])
def test_sample_blocks_only_once_its_commands_are_changed(tmp_path, sample):
    copy = Path(shutil.copy(ROOT / sample, tmp_path))
    hooks = f"leader: /start, follower: {copy}"
    copy.write_text(copy.read_text() + "# Earlier releases had other comments.\n")
    assert wait_of(configured(tmp_path, hooks)) == (False, SHORT_MS)
    copy.write_text(copy.read_text() + "docker stop app\n")
    assert wait_of(configured(tmp_path, hooks)) == (True, LONG_MS)


@pytest.mark.processes
def test_lines_of_the_sample_succeed_with_a_stale_pid_file_and_spare_another_program(tmp_path):
    lines = re.findall(r"^#   ([a-z].*)$", (bundled.DIRECTORY / "follower.sh").read_text(), re.MULTILINE)
    pid_file = tmp_path / "n1.pid"

    def stop() -> None:
        variables = {"ZRAFT_NODE": "n1", "PATH": "/usr/bin:/bin"}
        subprocess.run(["sh", "-euc", "\n".join(lines)], cwd=tmp_path, env=variables, check=True, timeout=30)
        assert not pid_file.exists()

    stop()
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as other:
        pid_file.write_text(str(other.pid))
        stop()
        assert other.poll() is None
    pid_file.write_text(str(other.pid))
    stop()


@pytest.mark.parametrize("hook", ["true", None])
def test_new_configuration_saves_the_power_off_policy(tmp_path, hook):
    edit = parse_flags(hook, hook, None, None, on_power_off_failure="wait")
    file = tmp_path / "cluster.yaml"
    text = NODES + "\n".join(places_and_scripts(edit, file))
    assert load(file, text=text, env={}).hooks.on_power_off_failure == "wait"


def test_policies_that_are_written_differ_from_the_defaults(tmp_path):
    plain = report_of(configured(tmp_path, "leader: /start, follower: /stop"))
    hooks = "leader: /start, follower: {run: /stop, on_failure: retry}, on_power_off_failure: wait"
    found = compare.differences({"a": plain, "b": report_of(configured(tmp_path, hooks))})
    assert {each.aspect for each in found} == {"follower.on_failure", "on_power_off_failure"}
