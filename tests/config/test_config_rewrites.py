"""Files with comments and odd layouts, given to everything that rewrites one. PyYAML and plain dicts are the model."""

import errno
import json
import os
import re
import subprocess
import sys
from contextlib import nullcontext
from itertools import count
from pathlib import Path
from random import Random

import pytest
import yaml

from tests.support.networktools import needs_root_and
from tests.support.saved_flags import save_flags
from zraft import config
from zraft.config import node_list
from zraft.config.client_file import set_cluster_keys
from zraft.config.edit import rewrite
from zraft.config.job.edit import JobEdit
from zraft.config.machine_list import Choice
from zraft.errors import ConfigError
from zraft.keys import new_pair
from zraft.raft.types import Endpoints

OLD_KEY, NEW_KEY = new_pair(), new_pair()
OWN_URL = "https://gate.example:443"


class Writer:
    """Writes a value in a layout of its own choice, with numbered comments."""

    def __init__(self, random: Random) -> None:
        self.random, self.numbers = random, count()

    def end(self, column: int) -> str:
        """Return the end of a line, and the indentation of the next."""
        first, second = (f"# c{next(self.numbers)}: é, - {{x}} ]." for _ in range(2))
        return self.random.choice(["", "", f"  {first}", "\n", f" {first}\n{second}"]) + "\n" + " " * column

    def flow(self, value, column: int) -> str:
        choice = self.random.choice
        if not isinstance(value, dict | list):
            plain = [value, f"'{value}'"] if isinstance(value, str) and re.fullmatch(r"[a-z/][\w/.]*", value) else []
            return choice([json.dumps(value), *plain])
        pairs = (
            [(f"{key}: ", each) for key, each in value.items()]
            if isinstance(value, dict)
            else [("", each) for each in value]
        )
        parts = [choice(["", " ", self.end(column + 1)]) + key + self.flow(each, column) for key, each in pairs]
        inside = ",".join(parts) + choice(["", "," * bool(parts), self.end(column + 1)])
        return f"{{{inside}}}" if isinstance(value, dict) else f"[{inside}]"

    def block(self, value, column: int) -> str:
        if isinstance(value, list):
            parts = ["- " + self.any(each, column + 2) for each in value]
        else:
            parts = [
                self.random.choice([key, f'"{key}"', f"{key} "]) + ":" + self.value(each, column)
                for key, each in value.items()
            ]
        return parts[0] + "".join(self.end(column) + part for part in parts[1:])

    def any(self, value, column: int) -> str:
        return (self.block if value and isinstance(value, dict) and self.random.random() < 0.7 else self.flow)(
            value, column
        )

    def value(self, value, column: int) -> str:
        deeper, draw = column + self.random.choice([2, 4]), self.random.random()
        if value and isinstance(value, dict | list) and draw < 0.7:
            deeper = column if isinstance(value, list) and draw < 0.3 else deeper
            return self.end(deeper) + self.block(value, deeper)
        if isinstance(value, str) and draw < 0.1:
            return f" >-  # c{next(self.numbers)}: é, - {{x}} ].\n{' ' * (deeper + 4)}{value}\n"
        return (
            "" if value is None and draw < 0.5 else (" " if draw < 0.9 else self.end(deeper)) + self.flow(value, column)
        )

    def file(self, document) -> str:
        choice = self.random.choice
        column = choice([0, 0, 0, 2])
        text = (
            choice(["", "---"]) + self.end(column) + self.any(document, column) + choice(["", self.end(0), "\n...\n"])
        )
        return choice(["", "\ufeff"]) + text.replace("\n", choice(["\n", "\r\n"]))


def document_of(random: Random) -> dict:
    def shuffled(required: dict, **optional) -> dict:
        pairs = [*required.items(), *(each for each in optional.items() if random.random() < 0.6)]
        return dict(random.sample(pairs, len(pairs)))

    def node(name: str, http: str) -> dict:
        ends = {end: f"ipc:///run/{name}.{end}" for end in ("peer", "client", "events")}
        return shuffled({"id": name, **ends}, http=http, priority=2, join=False)

    leader = shuffled({"run": random.choice(["/old", ["/old", "a # b"]])}, user="nobody", env={"A": "#1"}, mode="any")
    return shuffled(
        {
            "nodes": [node("n1", OWN_URL), node("n2", "http://127.0.0.1:1"), node("n3", None)],
            "security": shuffled({"key": OLD_KEY.secret, "cluster_keys": OLD_KEY.public}),
        },
        hooks=random.choice([None, *[shuffled({}, leader=random.choice([leader, "/old", None]), grace_ms=7)] * 4]),
        machines=random.choice([None, {"old": "m:Old"}]),
        modules={"path": ["/a", "/b"]},
    )


def script_flags(file: Path, model: dict, random: Random) -> None:
    save_flags(file, JobEdit(Path("/new"), Path("/stop"), "oneshot"))
    hooks = model["hooks"] = model.get("hooks") or {}
    old = hooks["leader"] if isinstance(hooks.get("leader"), dict) else {}
    hooks |= {"leader": old | {"run": "/new", "mode": "oneshot"}, "follower": "/stop"}


def machine_flag(file: Path, model: dict, random: Random) -> None:
    save_flags(file, machines=Choice({"yes": "m:New"}, ("/c",)))
    model["machines"] = (model.get("machines") or {}) | {"yes": "m:New"}
    model["modules"] = {"path": ["/c", *model.get("modules", {}).get("path", [])]}


def http_flag(file: Path, model: dict, random: Random) -> None:
    port = random.choice([0, 2379])
    save_flags(file, http=port)
    for number, node in enumerate(model["nodes"]):
        if port and node.get("http") != OWN_URL:
            node["http"] = f"http://127.0.0.1:{port + number}"
        elif node.get("http") not in (None, OWN_URL):
            del node["http"]


def cluster_add(file: Path, model: dict, random: Random) -> None:
    node_list.add_node(config.load(file, env={}), "n4", {})
    new = {"id": "n4"} | {end: f"ipc:///run/n4.{end}" for end in ("peer", "client", "events")}
    model["nodes"] = [each | {"join": True} for each in (*model["nodes"], new)]


def cluster_remove_and_recover(file: Path, model: dict, random: Random) -> None:
    for name in random.sample(["n1", "n2", "n3"], 2):
        node_list.remove_node(config.load(file, env={}), name, {})
        model["nodes"] = [each | {"join": True} for each in model["nodes"] if each["id"] != name]


def member_move(file: Path, model: dict, random: Random) -> None:
    node, ends = random.choice(model["nodes"]), {"peer": "tcp://h:1", "client": "tcp://h:2", "events": "tcp://h:3"}
    node_list.set_endpoints(config.load(file, env={}), {node["id"]: Endpoints(**ends)}, {})
    node |= ends


def update_clients(file: Path, model: dict, random: Random) -> None:
    set_cluster_keys([file], [OLD_KEY.public, NEW_KEY.public])
    model["security"]["cluster_keys"] += f" {NEW_KEY.public}"


@pytest.mark.parametrize(
    "command",
    [script_flags, machine_flag, http_flag, cluster_add, cluster_remove_and_recover, member_move, update_clients],
)
@pytest.mark.long
def test_comments_other_keys_line_ends_and_owner_stay(command, tmp_path: Path) -> None:
    file = tmp_path / "cluster.yaml"
    owner = (4321, 4322) if os.geteuid() == 0 else (os.geteuid(), os.getegid())
    for seed in range(500 if os.environ.get("ZRAFT_SOAK") else 25):
        random = Random(f"{command.__name__} {seed}")
        model = document_of(random)
        before = Writer(random).file(model)
        assert yaml.safe_load(before) == model, before
        file.write_bytes(before.encode())
        os.chown(file, *owner)
        file.chmod(0o640)
        command(file, model, random)
        after, info = file.read_bytes().decode(), file.stat()
        assert yaml.safe_load(after) == model, before
        assert sorted(re.findall(r"# c\d[^\r\n]*", after)) == sorted(re.findall(r"# c\d[^\r\n]*", before)), before
        assert after.count("\r\n") == after.count("\n") * ("\r\n" in before)
        assert (info.st_uid, info.st_gid, info.st_mode & 0o777) == (*owner, 0o640)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make a file of another user")
@pytest.mark.parametrize(("uid", "mode", "text"), [(0, 0o600, "new"), (0, 0o640, "old"), (4321, 0o666, "old")])
def test_file_whose_owner_cannot_be_kept_is_not_replaced(tmp_path: Path, monkeypatch, uid, mode, text) -> None:
    def refuse(*arguments, **options) -> None:
        raise PermissionError(errno.EPERM, "as for a user other than root")

    file = tmp_path / "cluster.yaml"
    file.write_text("old")
    os.chown(file, uid, 4322)
    file.chmod(mode)
    monkeypatch.setattr(os, "chown", refuse)
    with nullcontext() if text == "new" else pytest.raises(ConfigError, match="only its owner or root"):
        rewrite(file, "new")
    assert [each.read_text() for each in tmp_path.iterdir()] == [text]


@pytest.mark.processes
@needs_root_and("unshare", "mount", "setpriv", untested="mounted files are")
@pytest.mark.parametrize(
    ("setup", "cause"),
    [
        ("mount --bind d/c d/c &&", "it is a mount point, which cannot be replaced; mount its directory instead"),
        ("mount --bind -o ro d d &&", "Read-only file system; mount its directory for writing"),
        (
            "mount --bind d/c d/c && chmod 555 d && setpriv --bounding-set=-dac_override --inh-caps=-all",
            "Permission denied; correct the permissions of its directory",
        ),
    ],
)
def test_mounted_file_is_refused_with_the_cause_and_leaves_no_draft(tmp_path: Path, setup: str, cause: str) -> None:
    (tmp_path / "d").mkdir()
    (tmp_path / "d" / "c").write_text("old")
    program = "import pathlib, zraft.config.edit as edit; edit.rewrite(pathlib.Path('d/c'), 'new')"
    command = ["unshare", "--mount", "sh", "-c", f'{setup} "$@"', "sh", sys.executable, "-c", program]
    said = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False).stderr
    if said.startswith(("unshare:", "mount:")):
        pytest.skip(f"NO MOUNT CAN BE MADE HERE: {said}")
    assert said.endswith(f"ConfigError: d/c: cannot be changed: {cause}\n")
    assert [each.read_text() for each in (tmp_path / "d").iterdir()] == ["old"]
