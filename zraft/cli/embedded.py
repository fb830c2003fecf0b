"""The child process of `zraft.run_node`: runs one node, and reports to `zraft.cluster.embedded` in its parent.

The parent describes the node in an `Order`. This process answers with a `Report` on a pipe: an empty one when the node
is ready, or the class and message of an error.
"""

import os
import re
import sys
from functools import partial
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from pathlib import Path
from typing import Any

import msgspec

from zraft import config
from zraft.cli.common.requirements import check_file_limit, check_libzmq, check_system
from zraft.cluster import embedded
from zraft.cluster.embedded import MAIN, Order, Report
from zraft.errors import ZraftError
from zraft.machines.user import import_path
from zraft.node import server
from zraft.node.reporting import log_sinks
from zraft.system.parent import die_with_process


def main(fields: dict[str, Any]) -> None:
    """Run the node that the parent has described in the fields of an `Order`, and exit with its code."""
    order = msgspec.convert(fields, Order)
    die_with_process(order.parent)
    os.set_inheritable(order.reports, False)  # The descriptor of that pipe.
    embedded.is_node = True
    try:
        code = _run(order)
    except ZraftError as error:
        # The report names the nearest base class that the module of `ZraftError` defines.
        public_class = next(each for each in type(error).__mro__ if each.__module__ == ZraftError.__module__)
        _report(order, Report(public_class.__name__, str(error)))
        code = error.exit_code
    log_sinks.flush()
    os._exit(code)  # Threads and exit handlers of the user's main file belong to the parent.


def _run(order: Order) -> int:
    check_libzmq()
    check_system()
    check_file_limit()
    settings = config.apply_priority(order.config, order.node)
    with server.node_process(settings, order.node, quiet=True):
        settings = msgspec.structs.replace(settings, machines=_as_in_parent(order))
        listening = config.listening(settings, order.node)
        return server.run(
            settings, order.node, listening=listening, on_ready=partial(_report, order, Report()), resets=order.resets
        )


def _as_in_parent(order: Order) -> dict[str, str]:
    """Make the modules of the state machines importable as in the parent; return the class path of each machine."""
    machines = order.config.machines
    import_path.look_in(order.path, [each for each in machines.values() if not each.startswith(f"{MAIN}:")])
    for name, place in order.modules.items():
        if name != MAIN:
            import_path.pin(_spec(name, place))
    # `MAIN` is "__main__". A class in the parent's main file needs another module name here, where that name is taken.
    if MAIN not in order.modules:
        return machines
    main = order.main_module or _pin_main_file(Path(str(order.modules[MAIN])))
    return {name: re.sub(f"^{MAIN}:", f"{main}:", each) for name, each in machines.items()}


def _pin_main_file(file: Path) -> str:
    """Give the program's main file a name under which it can be imported without running as the program."""
    name = file.stem
    if file.suffix != ".py" or not name.isidentifier() or name in (*sys.modules, *sys.stdlib_module_names):
        name = "__zraft_main__"
    import_path.pin(_spec(name, str(file)))
    return name


def _spec(name: str, place: str | list[str]) -> ModuleSpec:
    """Return the spec of a module in a file, or of a namespace package in a list of directories."""
    if isinstance(place, list):
        namespace = ModuleSpec(name, None)
        namespace.submodule_search_locations = place
        return namespace
    # Python finds no loader for a file with an unusual suffix, so such a file is loaded as source.
    loader: Any = SourceFileLoader(name, place)
    spec = spec_from_file_location(name, place) or spec_from_file_location(name, place, loader=loader)
    assert spec is not None, "a spec with a loader always exists"
    return spec


def _report(order: Order, report: Report) -> None:
    """Tell the parent that the node is ready, or why it has failed."""
    report.message = report.message.encode(errors="backslashreplace").decode()
    os.write(order.reports, msgspec.json.encode(report) + b"\n")
