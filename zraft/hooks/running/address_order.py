"""The order for a hook that holds floating IPs. The guard runs it like any other script."""

import json
import os

from zraft.floatingip.commandline import ON_PATH, PROGRAM, Call, setting_variables
from zraft.hooks.guard.protocol import HOLDER_CHANNEL, RunOrder
from zraft.job.bundled import SHELL
from zraft.job.scriptenv import SHIM_DIRECTORY

_PYTHON = "_ZRAFT_PYTHON"


def for_addresses(
    order: RunOrder, call: Call, of_node: dict[str, str], *, may_exit: bool, may_fail: bool, stop_grace_ms: int = 0
) -> RunOrder:
    """Return `order` as ``zraft-floating-ip`` needs it; see `zraft.floatingip.service`.

    `of_node` are the variables that each script inherits. `may_exit` says that the addresses outlast the command of a
    leader script. The program then applies the time limit to the command alone. With `may_fail`, the addresses also
    outlast a command that fails.
    """
    order = order.copy()
    if call.program == ON_PATH:  # The PATH may have the installed command of another version first.
        order["argv"] = [SHELL, os.path.join(SHIM_DIRECTORY, PROGRAM), *order["argv"][len(ON_PATH) :]]
    if may_exit and call.expires:
        order["timeout_ms"] = None
    # The holder of the addresses stops at SIGTERM, and passes the stop signal on. Another hook becomes its command.
    stop_signal = order.pop("stop_signal", None) if order["event"] == "leader" or not call.command else None
    if call.command:
        kept = {name: text for name, text in order["env"].items() if name.startswith("ZRAFT_") or name == _PYTHON}
        env = {name: text for name, text in order["env"].items() if not name.startswith("ZRAFT_")}
        setting: dict[str, object] = {"user": order["user"], "cwd": order["cwd"], "env": env}
        setting |= {"may_exit": may_exit, "may_fail": may_fail}
        setting["signals_group"] = order.get("signals_group", False)
        if order.get("signals_main"):
            setting["signals_main"] = True
            setting["signals_group"] = True  # So that a holder of an older installation passes the signal on too.
        if order.pop("watches_daemon", False):  # The command's processes are children of the holder.
            setting["watches_daemon"] = True
        if order.pop("ends_at_failure", False):
            setting["reports_failure"] = True
        if stop_grace_ms and order["event"] == "leader":
            setting["stop_grace_ms"] = stop_grace_ms
        if "daemon_within_ms" in order:
            setting["daemon_within_ms"] = order["daemon_within_ms"]
        if stop_signal is not None:
            setting["stop_signal"] = stop_signal
            # So the keeper's SIGTERM does not reach the command, which has its own group.
            order["signals_group"] = True
        order["env"] = of_node | kept | setting_variables(json.dumps(setting))
        if order["event"] == "leader":
            order["env"][HOLDER_CHANNEL] = ""
        order["user"] = None
        order["cwd"] = "/"
    return order
