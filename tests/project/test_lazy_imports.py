"""A long-running process has loaded what it needs in a fault or at its exit.

By then it may have no free file descriptor, or pip may have replaced its files.
"""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.medium

COMMAND = "import zraft.cli.main, zraft.cli.commands, "
NODE = "import zraft.cli.main, zraft.cli.node_process, zraft.node.server\n"
GATEWAY = """
import asyncio, socket, types, uvicorn, zraft.cli.main, zraft.cli.commands, zraft.cli.gateway, zraft.gateway.server
async def start():
    config = uvicorn.Config(lambda: None, lifespan="off", log_config=None, ws="none")
    server = zraft.gateway.server._Server(
        config, api=None, http2=None, connections=None, end_pages=None, ready=lambda: None,
        credentials=types.SimpleNamespace(follow=lambda: None),
    )
    config.load()
    server.lifespan = config.lifespan_class(config)
    await server.startup([])
asyncio.run(start())
"""
PROCESSES = {
    "node": NODE,
    "supervisor": COMMAND + "zraft.cli.cluster",
    "guard": "import zraft.hooks.guard.guard_loop, zraft.hooks.guard.notices",
    "keeper": "import zraft.hooks.guard.keeper_loop",
    "gateway": GATEWAY,
    "floating IP": "import zraft.floating_ip.holder",
    "lock": COMMAND + "zraft.cli.lock",
    "once": COMMAND + "zraft.cli.once",
    "client": "from zraft import Client",
    "asynchronous client": "from zraft import AsyncClient",
}

AT_START = "a process that needs it uses it at its start"
OTHER_PROCESS = "only other commands, or a node that has loaded it, use it"
WITH_DNS = "only for DNS discovery, which loads it at the start"
WITH_MACHINE = "only for a user's machine, which loads it when it is mounted"
ON_REQUEST = "the first call of that feature loads it, not a fault"
SAFE = {
    "cli.cluster": dict.fromkeys(
        (
            "cli.recover",
            "cli.common.removal",
            "cluster.resize",
            "cluster.pending_cleanups",
            "cluster.restart",
            "cluster.stop_order",
        ),
        OTHER_PROCESS,
    ),
    "cli.common.job_options": {"job.flags": AT_START},
    "cli.common.nearby": {"supervisor.control": AT_START},
    "cli.common.target": {"admin.observe": AT_START},
    "cli.common.width": {"rich": "it shortens the name of a host, before the lock is held"},
    "cli.gateway": {"gateway.waiting_room": AT_START},
    "cli.main": {"cli": AT_START},
    "cli.node_process": {"node.identical": AT_START},
    "cli.once": {"cli.once_list": OTHER_PROCESS},
    "client.asynchronous": {"client.async_parts": ON_REQUEST, "machines.replicated": ON_REQUEST},
    "client.client": dict.fromkeys(
        (
            "client.catalog",
            "client.escort",
            "client.history",
            "client.keys",
            "client.patterns",
            "client.proxy",
            "client.query_watch",
            "machines.replicated",
        ),
        ON_REQUEST,
    ),
    "client.members": {"client.observe": ON_REQUEST},
    "client.observe.subscriptions": {"discovery": WITH_DNS},
    "client.transport.event_loop": {"discovery": WITH_DNS},
    "client.transport.status": {"discovery": WITH_DNS},
    "client.transport.topology": {"discovery": WITH_DNS},
    "cluster.launch": {"client.observe.ready_wait": AT_START, "cluster.lost_majority": AT_START},
    "config.environment": {"difflib": AT_START},
    "config.members": {"files": OTHER_PROCESS},
    "config.project_paths": {"files": OTHER_PROCESS},
    "config.schema": {"hashlib": AT_START},
    "config.secret": {"files": OTHER_PROCESS},
    "gateway.tls": {"cryptography": AT_START},
    "job.checking.address_check": {"floating_ip.address": AT_START},
    "keys": {"zmq.utils": AT_START},
    "machines.classes": {"machines.replicated": WITH_MACHINE},
    "machines.digest": {"pickletools": WITH_MACHINE, "machines.replicated": WITH_MACHINE},
    "machines.registry": {"machines.replicated": WITH_MACHINE},
    "machines.state": {"machines.replicated.shell": ON_REQUEST},
    "machines.user.versions": {"machines.replicated": WITH_MACHINE},
    "named_files": {"system.disk": OTHER_PROCESS},
    "node.bootstrap": dict.fromkeys(("floating_ip.watch", "node.first_start", "node.preflight_watch"), AT_START),
    "node.reporting.debug_log": {"importlib.metadata": AT_START},
    "orderedset": {"pydantic_core": "only pydantic calls what uses it"},
    "system.call_record": {"mmap": AT_START},
    "system.descriptors": {"tempfile": AT_START},
    "system.modes": {"tempfile": "its failure counts as that of the probe, which needs a descriptor too"},
    "system.parent": {"threading": AT_START},
    "system.socket_paths": {"socket": AT_START, "hashlib": AT_START},
    "wire.names": {"socket": AT_START, "ipaddress": AT_START},
    "wire.script_lease": {"hashlib": OTHER_PROCESS},
    "wire.sockets": dict.fromkeys(("socket", "ipaddress", "files", "system.ports"), AT_START),
}
"""For each module, the lazy imports that such a process may not have carried out, and why each is safe."""

LIST_PENDING = """
import sys, types
def is_loaded(target):
    module, _, name = target.rpartition(".")
    found = vars(sys.modules.get(module, types)).get(name, sys.modules.get(target))
    return found is not None and type(found) is not types.LazyImportType
def list_pending():
    for name, module in list(sys.modules.items()):
        if name.startswith("zraft.") and name != "zraft.client":  # That package only exports names.
            for each in vars(module).values():
                if type(each) is types.LazyImportType and not is_loaded(target := repr(each).split("'")[1]):
                    print(name.removeprefix("zraft."), target.removeprefix("zraft."))
list_pending()
"""
USE_UP_DESCRIPTORS = "\nimport resource; resource.setrlimit(resource.RLIMIT_NOFILE, (0, 0))\n"
TRACEBACK = """
try:
    1 / 0
except ZeroDivisionError:
    import traceback; print(traceback.format_exc())
"""


def output_of(program: str) -> str:
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.parametrize("process", PROCESSES)
def test_each_pending_import_is_known_to_be_safe(process: str) -> None:
    """If this fails, import the name at once, or else list it in `SAFE`."""
    pending = [line.split() for line in output_of(PROCESSES[process] + LIST_PENDING).splitlines()]
    assert not [
        f"{module} imports {target} lazily"
        for module, target in pending
        if not any(f"{target}.".startswith(f"{safe}.") for safe in SAFE.get(module, ()))
    ]


@pytest.mark.parametrize(
    ("start", "fault", "shown"),
    [
        pytest.param(GATEWAY, TRACEBACK, "ZeroDivisionError: division by zero", id="traceback of a gateway"),
        pytest.param(
            GATEWAY,
            "print(zraft.client.asynchronous.AsyncLeaseClient)",
            "AsyncLeaseClient",
            id="first lease of a gateway",
        ),
        pytest.param(
            "from zraft.client.patterns.runs import Callbacks; Callbacks(print, print, None, takes_coroutines=False)",
            TRACEBACK,
            "ZeroDivisionError: division by zero",
            id="traceback of a singleton",
        ),
        pytest.param(
            NODE,
            "print(zraft.machines.failures.describe_error(ValueError('no room')))",
            "no room",
            id="error of a machine",
        ),
        pytest.param(
            NODE + "import pickle; zraft.machines.registry._create('zraft.machines.kv.store:KeyValueStore')",
            "print(len({zraft.machines.digest.digest_of([pickle.dumps(each)]) for each in ({0, 8}, {8, 0})}), 'digest')",
            "1 digest",
            id="digest of a pickle",
        ),
    ],
)
def test_fault_needs_no_free_descriptor(start: str, fault: str, shown: str) -> None:
    assert shown in output_of(start + USE_UP_DESCRIPTORS + fault)
