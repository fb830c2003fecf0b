"""The ``zraft job set`` line of ``job show``: a real shell splits it, and a second run directory gets the same job."""

import json
import random
import shutil
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.support.executables import write_script
from zraft.cli import commands
from zraft.cluster import floating_ip
from zraft.cluster.launch import UpOptions, prepare
from zraft.config import Config, load
from zraft.config.job.definition import Job
from zraft.config.job.edit import FLAGS
from zraft.floating_ip.address import parse_all
from zraft.job import bundled
from zraft.job.set_line import SetLine, set_line

APP = "it's an app"
WORDS = (
    "plain",
    "",
    "a b",
    "it's",
    '"$HOME"',
    "`id`",
    "a\\",
    "a\nb",
    "a\tb",
    "\x1b[1m\r",
    "--",
    "--grace",
    "é🛒",
    "*!#",
)
LINES = ("true", "./hook -v", 'echo "it\'s $A" | cat', "A='a b' ./hook", "true\n\ttrue # \\", "exec ./hook 'a  b'")
HOLDER = "/usr/bin/env, zraft-floating-ip"


@pytest.fixture(autouse=True)
def hosts(place, monkeypatch):
    """Two run directories, which take floating IPs as if they were hosts."""
    monkeypatch.chdir(place)
    Path(APP).mkdir()
    for directory in (place, place / APP):
        write_script(directory / "hook")
    Path("my vars").write_text("PASSWORD=hunter2\n")
    for name in ("one", "two"):
        prepare(UpOptions(directory=Path(name), nodes=1), {}, lambda _: True).lock.release()
        shutil.copy(f"{name}/cluster.yaml", f"{name}.yaml")
    monkeypatch.setattr(floating_ip, "checked", parse_all)
    monkeypatch.setattr(floating_ip, "obstacle", lambda addresses, of_cluster: None)


def saved(name: str) -> Job:
    job = Job.of(load(f"{name}/cluster.yaml").hooks)
    return replace(job, **{event: replace(each, as_written=None) for event, each in job.scripts.items()})


def by_hand(hooks: str) -> SetLine:
    Path("one/cluster.yaml").write_text(f"{Path('one.yaml').read_text()}hooks: {{{hooks}}}\n")
    return set_line(load("one/cluster.yaml"))


def set_on_second_host(line: str) -> None:
    split = subprocess.check_output(["sh", "-c", f"zraft() {{ printf '%s\\0' \"$@\"; }}\n{line}"]).decode()
    words = split.split("\0")[:-1]
    assert commands.run([*words[:2], "--dir", "two", *words[2:]]) == 0


def drawn_flags(draw: random.Random) -> list[str]:
    """Return the flags of a random job."""

    def script() -> str:
        return draw.choice(("./hook", draw.choice(LINES)))

    def seconds() -> str:
        return draw.choice(("0.2", "1.001", "5", "30", "1234.567"))

    def some(**flags: str) -> list[str]:
        chosen = [name for name in flags if draw.random() < 0.5]
        return [word for name in chosen for word in (f"--{name.replace('_', '-')}", flags[name])]

    addresses = draw.sample(("192.0.2.7/24", "192.0.2.8/24@eth9", "2001:db8::7/64"), draw.choice((0, 0, 1, 2)))
    words = [word for each in addresses for word in ("--floating-ip", each)]
    words += some(grace=seconds())
    if addresses and draw.random() < 0.3:
        return words + some(follower_timeout=seconds())
    words += some(cwd=APP, script_env_file="my vars", stop_signal="INT")
    words += some(signal_to=draw.choice(("group", "main", "all")))
    mode = some(leader_mode=draw.choice(("any", "service", "oneshot")))
    words += mode if mode and "service" not in mode else [*mode, *some(on_success="restart")]
    words += [] if "oneshot" in mode else some(stop_grace="2000")
    if "oneshot" in mode or draw.random() < 0.6:
        words += ["--follower-script", script(), *some(follower_timeout=seconds())]
        words += some(on_follower_failure=draw.choice(("block", "retry", "ignore")))
        if "ignore" not in words and draw.random() < 0.5:
            words += ["--power-off-script", script(), *some(on_power_off_failure=draw.choice(("block", "wait")))]
    if draw.random() < 0.6:
        words += [draw.choice(("--check", "--leader-check")), script()]
        words += some(start_period=seconds(), check_timeout=seconds())
    if draw.random() < 0.5:
        return [*words, "--leader-script", script()]
    start = draw.choice(([], ["A=a b"], ["env", "A=b"], ["env"]))
    return [*words, "--", *start, "./hook", *draw.sample(WORDS, draw.randrange(4))]


@pytest.mark.parametrize("seed", range(60))
def test_line_gives_another_host_the_same_job(seed, monkeypatch):
    monkeypatch.setattr(Config, "spans_hosts", True)
    assert commands.run(["job", "set", "--dir", "one", *drawn_flags(random.Random(seed))]) == 0
    line, without_flag = set_line(load("one/cluster.yaml"))
    assert not without_flag
    assert line.replace("\n", "").isprintable()
    set_on_second_host(line)
    assert saved("two") == saved("one")


def test_drawn_jobs_use_every_flag():
    used = {word for seed in range(60) for word in drawn_flags(random.Random(seed))}
    assert {flag.name for flag in FLAGS.values()} - used == {"job remove", "--managed"}  # See tests/managed.


def test_line_has_no_needless_flag(place):
    commands.run(["job", "set", "--dir", "one", "--grace", "5", "--stop-signal", "INT", "--", "A=a b", "./hook"])
    assert set_line(load("one/cluster.yaml")).line == f"zraft job set --stop-signal INT --cwd {place} -- 'A=a b' ./hook"


@pytest.mark.parametrize(
    ("hooks", "without_flag"),
    [
        ("leader: /bin/true, follower: {run: /bin/true, on_failure: block}", []),
        ("leader: {run: /bin/true, user: root, timeout_ms: 9000}", ["leader.timeout_ms", "leader.user"]),
        ("leader: {run: /bin/true, cwd: /usr}, follower: /bin/true", ["follower.cwd"]),
        ("leader: {run: [/bin/sh, -c, exec true], inherit_env: true}", ["leader.inherit_env"]),
        ("leader: /bin/true, stop: {run: /bin/true, user: root}, timeout_ms: 9000", ["stop", "timeout_ms"]),
        ("leader: /bin/true, check: {run: [/bin/true, -v], start_period_ms: 5000}", ["check"]),
        ("leader: /bin/true, check: {run: [/bin/sh, -c, 'true', name]}", ["check"]),
    ],
)
def test_settings_without_a_flag_are_named(hooks, without_flag):
    found = by_hand(hooks)
    assert found.without_flag == without_flag
    set_on_second_host(found.line)


def test_there_is_no_line_without_a_leader_hook_that_a_flag_gives():
    assert by_hand("") == (None, [])
    assert by_hand(f"leader: {bundled.DIRECTORY}/leader.sh") == (None, [])
    assert by_hand("leader: {run: [/bin/true, -v]}, follower: /bin/true") == (None, ["leader"])


def test_hooks_that_only_hold_addresses_need_no_directory():
    holder = f"run: [{HOLDER}, 192.0.2.7/24], cwd: /usr"
    hooks = f"leader: {{{holder}, mode: service}}, follower: {{{holder}, timeout_ms: 5000}}, grace_ms: 200"
    assert by_hand(f"{hooks}, yield_after_ms: 700") == ("zraft job set --floating-ip 192.0.2.7/24", [])


@pytest.mark.parametrize("text", ["/bin/true", "hook", "none"])
def test_shell_line_is_not_taken_for_a_file(place, monkeypatch, text):
    Path("bin").mkdir()
    for name in ("hook", "none"):
        write_script(place / "bin" / name)
    monkeypatch.setenv("PATH", f"{place}/bin", prepend=":")
    set_on_second_host(by_hand(f"leader: {{run: [/bin/sh, -c, {text}], cwd: ..}}").line)
    assert saved("two").leader.line.strip() == text


def test_show_ends_with_the_whole_line_and_has_no_value_of_a_variable(capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "40")
    script = f"run: [/bin/sh, -c, echo {'word ' * 40}], env: {{TOKEN: hunter2}}, env_file: ../my vars"
    line, _ = by_hand(f"leader: {{{script}}}")
    commands.run(["job", "show", "--dir", "one"])
    text = capsys.readouterr().out
    assert text.endswith(f":\n{line}\n")
    assert "copy them from the file: leader.env" in " ".join(text.split())
    commands.run(["job", "show", "--dir", "one", "--json"])
    keys = json.loads(as_json := capsys.readouterr().out)
    assert (keys["set_line"], keys["without_flag"]) == (line, ["leader.env"])
    assert "hunter2" not in text + as_json
