"""The line that says what runs as the user's script: command, directory, variables and mode."""

import os
import shlex
from collections.abc import Sequence

from zraft.config import Config, HookProgram
from zraft.config.jobrecord import JobRecord
from zraft.config.upoptions import command_line
from zraft.floatingip.commandline import Call, own_command
from zraft.hooks import bundled
from zraft.hooks.scriptenv import ScriptEnvironment
from zraft.text import one_line


def command_text(run: Sequence[str]) -> str:
    """Return the user's part of the ``run`` of a hook, as one would type it. It may hold secrets."""
    line = command_line(HookProgram(tuple(run)))
    return one_line(shlex.join(own_command(run)) if line is None else line.removeprefix("exec "))


def start_lines(config: Config, *, is_for_log: bool = False) -> list[str]:
    """Return the line for the leader script, or else for the follower script; a log does not get the command."""
    for event in ("leader", "follower"):
        script = config.hooks.program(event)
        if script is None or bundled.is_default(script.run) or ((call := Call.of(script.run)) and not call.command):
            continue
        what = own_command(script.run)[0] if is_for_log else command_text(script.run)
        what += "" if command_line(script) else ", with four more arguments (event, role, node, term)"
        directory = ScriptEnvironment.of(script, config).cwd or os.path.dirname(config.path) or "/"
        first = "inherited from this environment" if script.inherit_env else "PATH, HOME and a few more"
        if script.inherit_env and JobRecord.of(config).path is not None:
            first += ", with the saved PATH"
        sources = ", then ".join(filter(None, (first, script.env_file, "env" * bool(script.env))))
        implied = "service" if call or script.on_success == "restart" else "not given"
        mode = f"; mode: {script.mode or implied}" if event == "leader" else ""
        if script.stop_signal != "TERM":
            mode += f"; stop signal: {script.stop_signal}"
        return [one_line(f"{event} script: {what}; in {directory}; variables: {sources}{mode}")]
    return []
