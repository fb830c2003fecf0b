"""Runs the sequences of `scripts/compare/job-commands` with whichever zraft is on the PYTHONPATH, all in this process.

No node runs. There are stand-ins for the supervisor, for the exchange of a join, for questions to nodes, which get no
answer, and for the question whether a floating IP is free. So this does not show what a command does to running nodes.
Settings and orders are computed here, under the variables that the supervisor would give its nodes. No file is synced.

The sequences come as JSON on standard input. For each, a line of JSON with the observations goes to standard output.
"""

import io
import json
import os
import re
import shutil
import sys
from collections.abc import Mapping
from contextlib import chdir, redirect_stderr, redirect_stdout
from functools import cache
from pathlib import Path
from typing import Any
from unittest import mock

import msgspec
import typer.main
import yaml

from zraft import config
from zraft.admin.tokens import Token
from zraft.cli import commands
from zraft.client.transport import status
from zraft.cluster import joining, launch
from zraft.config.effective import settings_of
from zraft.errors import ZraftError
from zraft.hooks.programs import RunContext, hook_settings, run_order
from zraft.keys import as_bytes, as_text, pair_of
from zraft.raft.types import Endpoints
from zraft.system import neighbours
from zraft.wire.requests import Member, Members, Welcome

_KEY = pair_of(as_text(bytes(range(32))))
_CONTEXT = RunContext(
    role="leader", previous="follower", term=2, reason="election", leader="n1", leader_before=None, commit_index=3
)
_RANDOM = re.compile(r"zraft1[a-z0-9]{60,}|token-[0-9a-f]{8}|\b[0-9a-f]{16}\b|\d{4}-\d\d-\d\dT[\d:.]+Z")
_OWN_FILE = """\
nodes:
  - {id: n1, peer: "ipc://peer.sock", client: "ipc://client.sock", events: "ipc://events.sock"}
"""


class Driver:
    """Runs commands, and stands in for the processes that they would start."""

    def __init__(self, port: str) -> None:
        self._port = port
        self._of_nodes: dict[str, str] = {}

    def detach(self, prepared: launch.Launch, **_: object) -> str:
        """Run the command line of a detached supervisor, which reads the flags from its variables."""
        prepared.lock.release()
        with mock.patch.dict(os.environ, prepared.environment, clear=True):
            commands.run(["cluster", "up", *prepared.arguments, "--log", "supervisor.log"])
        return "cluster ready"

    def supervise(self, prepared: launch.Launch, **_: object) -> int:
        prepared.lock.release()
        self._of_nodes = prepared.environment
        for note in prepared.notes:
            print("supervisor:", note)
        return 0

    def observe(self, step: dict[str, Any]) -> dict[str, Any]:
        """Carry out a step; return all that is compared."""
        file = Path(step["file"]).absolute()
        if step["edits"] and file.exists():
            _edit(file, step["edits"])
        self._of_nodes = dict(os.environ)
        with mock.patch.dict(os.environ, step["variables"]):
            seen = _run([word.replace("PORT", self._port) for word in step["words"]])
        for path in (file, file.with_name("job.json")):
            seen[path.name] = path.read_text().splitlines() if path.exists() else None
        if file.exists():
            seen["job show"] = _run(["job", "show", "--json", "--dir", str(file.parent)])
            with mock.patch.dict(os.environ, self._of_nodes, clear=True):
                seen["node"] = _as_node(file)
        return seen


def _run(words: list[str]) -> dict[str, Any]:
    with redirect_stdout(io.StringIO()) as output, redirect_stderr(io.StringIO()) as errors:
        try:
            code = commands.run(words)
        except ZraftError as error:
            print(error, file=sys.stderr)
            code = error.exit_code
        except Exception as error:
            error.add_note(f"in the command {words}")
            raise
    return {"code": code, "stdout": output.getvalue().splitlines(), "stderr": errors.getvalue().splitlines()}


def _as_node(file: Path) -> dict[str, Any]:
    try:
        loaded = config.load(file)
        hooks = hook_settings(loaded, "n1", {each.id: each.client for each in loaded.nodes})
    except ZraftError as error:
        return {"error": str(error)}
    return {
        "settings": msgspec.to_builtins(settings_of(loaded, "n1")),
        "orders": {event: run_order(hooks, event, 1, _CONTEXT) for event in hooks.programs},
        "restart policy": repr(hooks.restart_policy),
        "handover_ms": hooks.handover_ms,
    }


def _edit(file: Path, edits: list[tuple[str, dict[str, Any]]]) -> None:
    """Change hooks as in an editor. A hook that is missing is added."""
    document = yaml.safe_load(file.read_text())
    hooks = document.get("hooks") or {}
    for event, options in edits:
        hook = hooks.get(event) or "../other.sh"
        if isinstance(hook, str):
            hook = {"run": hook}
        run = [hook["run"]] if isinstance(hook["run"], str) else hook["run"]
        hooks[event] = hook | options | {"run": run + options.get("run", [])}
    section = yaml.safe_dump({"hooks": hooks}, default_flow_style=None, sort_keys=False, width=1_000)
    file.write_text(re.sub(r"(?m)^hooks:.*\n(?:[ #].*\n)*", "", file.read_text()) + section)


def _write_project(project: Path, port: str) -> None:
    for name in ("release", "bin", "own"):
        (project / name).mkdir(parents=True)
    for directory in (project, project / "release"):
        for name in ("start", "stop", "other", "check"):
            script = directory / f"{name}.sh"
            script.write_text(f"#!/bin/sh\necho {name}\n")
            script.chmod(0o755)
        for name in ("a", "b"):
            (directory / f"{name}.env").write_text(f"FROM_FILE={directory.name}-{name}\n")
    shutil.copy(project / "start.sh", project / "bin/worker")
    (project / "current").symlink_to("release")
    (project / "own/cluster.yaml").write_text(_OWN_FILE)
    token = Token(
        cluster="zraft",
        cluster_id=7,
        key=as_bytes(_KEY.secret),
        cluster_keys=(as_bytes(_KEY.public),),
        nodes={"n0": f"tcp://127.0.0.1:{port}"},
        ends_s=1 << 36,
    )
    (project / "token").write_text(token.word)


def _welcome(_token: Token, names: tuple[str, ...], endpoints: Endpoints, _timeout_s: float) -> Welcome:
    return Welcome(names[0], {names[0]: endpoints}, {}, (_KEY.secret,), True, floating_ips=())


def _members(*_: object) -> Members:
    voter = Member(
        node="n1",
        role="voter",
        leader=True,
        promote=None,
        replaces=None,
        match_index=3,
        answers=True,
        lost_data=False,
        endpoints=None,
    )
    return Members(leader="n1", term=2, last_index=3, changing=False, members=(voter,))


def _no_answers(_cluster: object, nodes: Mapping[str, str], *_: object, **_options: object) -> dict[str, None]:
    return dict.fromkeys(nodes)


def _stand_in(original: Any, substitute: object) -> None:
    """Replace a function, also in the modules that have imported it."""
    for name, module in [*sys.modules.items()]:
        if name.startswith("zraft.") and vars(module).get(original.__name__) is original:
            setattr(module, original.__name__, substitute)


def main(project: Path, port: str) -> None:
    os.umask(0o022)
    driver = Driver(port)
    _stand_in(launch.detach, driver.detach)
    _stand_in(launch.supervise, driver.supervise)
    _stand_in(joining.ask_to_join, _welcome)
    _stand_in(joining.await_vote, _members)
    _stand_in(status._answers, _no_answers)
    _stand_in(neighbours.in_use, lambda *_: [])
    os.fsync = lambda _: None
    os.fdatasync = lambda _: None
    typer.main.get_command = cache(typer.main.get_command)  # Building a parser takes longer than most commands.
    for steps in json.load(sys.stdin):
        _write_project(project, port)
        with chdir(project):
            seen = [driver.observe(step) for step in steps]
        print(_RANDOM.sub("RANDOM", json.dumps(seen)))
        shutil.rmtree(project)


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2])
