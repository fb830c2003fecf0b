"""Hook programs are written into a configuration file, and everything else in it stays."""

from pathlib import Path

import pytest
import yaml

from zraft import config
from zraft.config.edit import UnusualLayout, with_option
from zraft.config.job.definition import Job
from zraft.config.job.edit import JobEdit
from zraft.config.job.hook_list import with_scripts
from zraft.config.loading import load_file_alone
from zraft.config.up_options import Step, edit_of

NODES = "nodes:  # ours\n  - {id: n1, peer: 'ipc://p', client: 'ipc://c', events: 'ipc://e'}\n"
CASES = {
    "no section": ("", 'hooks:\n  leader: "/new"\n'),
    "placeholder": ("# hooks:\n#   leader: /path\n", 'hooks:\n  leader: "/new"\n#   leader: /path\n'),
    "placeholder in the middle": (
        "# hooks:\nlog:\n  level: INFO\n",
        '# hooks:\nlog:\n  level: INFO\nhooks:\n  leader: "/new"\n',
    ),
    "empty section": ("hooks:\nlog: {}\n", 'hooks:\n  leader: "/new"\nlog: {}\n'),
    "other program": ("hooks:\n    stop: /s\n", 'hooks:\n    stop: /s\n    leader: "/new"\n'),
    "section in a line": ("hooks: {leader: /old}  # mine\n", 'hooks: {leader: "/new"}  # mine\n'),
    "section in a line without it": ("hooks: {stop: /s}\n", 'hooks: {stop: /s, leader: "/new"}\n'),
    "empty section in a line": ("hooks: {}\n", 'hooks: {leader: "/new"}\n'),
    "null with a comment": ("hooks: null  # later\n", 'hooks:  # later\n  leader: "/new"\n'),
    "tabs": ("hooks:\n  leader: /old\t# mine\n", 'hooks:\n  leader: "/new"\t# mine\n'),
    "after a block": (
        "hooks:\n  stop:\n    run: /s  # é\n# logs\nlog: {}\n",
        'hooks:\n  stop:\n    run: /s  # é\n  leader: "/new"\n# logs\nlog: {}\n',
    ),
    "path": (
        "hooks:\n  # mine\n  leader: /old  # since May\n  stop: /s\n",
        'hooks:\n  # mine\n  leader: "/new"  # since May\n  stop: /s\n',
    ),
    "map in a line": (
        "hooks:\n  leader: {run: /old, user: web}\n  stop: /s\n",
        'hooks:\n  leader: {run: "/new", user: web}\n  stop: /s\n',
    ),
    "map in lines": (
        "hooks:\n  leader:\n    run: /old\n    user: web  # it stays\n  stop: /s\n",
        'hooks:\n  leader:\n    run: "/new"\n    user: web  # it stays\n  stop: /s\n',
    ),
    "same path": ("hooks:\n  leader: /new\n", "hooks:\n  leader: /new\n"),
}


def save_flags(file: Path, flags: dict[str, str]) -> bool:
    """Write the flags into a file; return False if its format does not allow that."""
    text = file.read_bytes().decode()
    before = Job.of(load_file_alone(str(file)).hooks)
    after = edit_of({key: Step.decoded(key, value) for key, value in flags.items()}, None).apply(before)
    try:
        file.write_bytes(with_scripts(text, before, after, file).encode())
    except UnusualLayout:
        return False
    return True


@pytest.mark.parametrize(("before", "after"), CASES.values(), ids=CASES)
def test_program_is_written_and_the_rest_stays(tmp_path: Path, before: str, after: str) -> None:
    file = tmp_path / "cluster.yaml"
    file.write_text(NODES + before)
    stop = config.load(file, env={}).hooks.stop
    assert save_flags(file, {"hooks.leader": "/new"})
    assert file.read_text() == NODES + after
    hooks = config.load(file, env={}).hooks
    assert (hooks.program("leader").run, hooks.stop) == (("/new",), stop)


@pytest.mark.parametrize("section", ["hooks:\n  ? leader\n  : /old\n"])
def test_file_of_unusual_format_is_not_changed(tmp_path: Path, section: str) -> None:
    file = tmp_path / "cluster.yaml"
    file.write_text(NODES + section)
    assert not save_flags(file, {"hooks.leader": "/new"})
    assert file.read_text() == NODES + section


def test_file_from_windows_keeps_its_line_ends(tmp_path: Path) -> None:
    file = tmp_path / "cluster.yaml"
    file.write_bytes(f"\ufeff{NODES}hooks:\n  stop: /s\n".replace("\n", "\r\n").encode())
    before = file.read_bytes()
    assert save_flags(file, {"hooks.leader": "/new"})
    assert file.read_bytes() == before + b'  leader: "/new"\r\n'


def test_many_comments_from_windows_after_the_heading_take_no_time() -> None:
    text = "# hooks:\r\n" + "# a comment\r\n" * 200 + "log: {}\r\n"
    assert with_option(text, "hooks", "leader", "/new") == f'{text}hooks:\r\n  leader: "/new"\r\n'


@pytest.mark.parametrize("text", ["", "\n", "# later", "---\n", "\ufeff"])
def test_empty_file_gets_the_program(tmp_path: Path, text: str) -> None:
    file = tmp_path / "cluster.yaml"
    file.write_text(text, encoding="utf-8")
    assert save_flags(file, {"hooks.leader": "/new", "hooks.leader.mode": "service"})
    assert yaml.safe_load(file.read_bytes()) == {"hooks": {"leader": {"run": "/new", "mode": "service"}}}
    assert file.read_text(encoding="utf-8").startswith(text)


def test_command_behind_floating_ips_removes_only_the_short_limits(tmp_path: Path) -> None:
    file = tmp_path / "cluster.yaml"
    text = NODES + "hooks:\n  grace_ms: 200\n  yield_after_ms: 900\n"
    before = JobEdit(floating_ips=("192.0.2.9/24",)).apply(Job.of(load_file_alone(str(file), text).hooks))
    after = JobEdit(leader=Path("/new")).apply(before)
    hooks = yaml.safe_load(with_scripts(text, before, after, file))["hooks"]
    assert "grace_ms" not in hooks
    assert hooks["yield_after_ms"] == 900


def test_option_follows_a_key_without_a_value_in_flow_style() -> None:
    assert with_option("hooks: {stop: }\n", "hooks", "leader", "/new") == 'hooks: {stop: , leader: "/new" }\n'


def test_removal_of_floating_ips_and_grace_periods_leaves_no_section(tmp_path: Path) -> None:
    file = tmp_path / "cluster.yaml"
    text = NODES + "hooks:\n  grace_ms: 200\n"
    empty = Job.of(load_file_alone(str(file), text).hooks)
    before = JobEdit(floating_ips=("192.0.2.9/24",)).apply(empty)
    after = JobEdit(floating_ips=(), resets_grace=True).apply(before)
    assert with_scripts(with_scripts(text, empty, before, file), before, after, file) == NODES
