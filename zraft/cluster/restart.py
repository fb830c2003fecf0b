"""``zraft cluster restart``: has the supervisor read its file again, restarts nodes, and says what that has changed."""

from collections.abc import Iterator

import msgspec

from zraft.client.observe import drift
from zraft.client.transport.status import ask_statuses
from zraft.cluster import rolling
from zraft.cluster.control import ControlClient
from zraft.cluster.gateways import OPEN_MS, addresses, wait_until_open
from zraft.config import Config
from zraft.config.effective import describe_change, differences, settings_of
from zraft.errors import ClusterReplaced, InvalidRequest, KeyRefused
from zraft.raft.types import NodeId

_OLD_SUPERVISOR = (
    "the supervisor runs an older zraft, and keeps its scripts, time limits and gateways until zraft cluster down and"
    " zraft cluster up"
)


class _Reloaded(msgspec.Struct):
    """The supervisor's answer to ``reload``."""

    node: NodeId | None
    changes: dict[str, str]
    notes: list[str]
    stop_ms: float = 0.0


def restart(settings: Config, node: NodeId | None, timeout_s: float) -> Iterator[str]:
    """Restart one node, or all, and yield the lines to print. If the file cannot be applied, no node is stopped."""
    with ControlClient.of(settings) as control:
        reloaded = _reload(control, node, timeout_s)
        node, changes, timeout_s = reloaded.node, reloaded.changes, max(timeout_s, 2 * reloaded.stop_ms / 1_000)
        before = drift.reports(_ask(settings, node))
        if node is None:
            lines = rolling.restart_all(settings, timeout_s)
        else:
            lines = iter([control.ask("restart", node, timeout_s=timeout_s).message])
    for line in lines:
        yield line
        if changes:  # So the next gateway stops only when this one serves again.
            own = tuple(each for each in settings.nodes if line.startswith(f"{each.id} "))
            wait_until_open(msgspec.structs.replace(settings, nodes=own), OPEN_MS / 1_000)
    after = _ask(settings, node)
    ignored: set[str] = set()
    for name, report in drift.reports(after).items():
        for key, old, new in differences(before.get(name, report).settings, report.settings):
            changes[key] = describe_change(key, old, new)
        ignored |= {
            new.origin for _, _, new in differences(report.settings, settings_of(settings, name)) if new.beats_file
        }
    yield from (f"changed {change}" for change in changes.values())
    yield from addresses(settings) if node is None and any(key.endswith(".http") for key in changes) else ()
    yield from (f"note: {each} of this shell counts only after zraft cluster down and up" for each in sorted(ignored))
    yield from (f"note: {each}" for each in (*reloaded.notes, *drift.by_text(drift.file_warnings(settings, after))))


def _reload(control: ControlClient, node: NodeId | None, timeout_s: float) -> _Reloaded:
    try:
        return msgspec.convert(control.ask("reload", node, timeout_s=timeout_s).result, _Reloaded)
    except InvalidRequest as error:
        if str(error).startswith("reload: no such "):
            return _Reloaded(node, {}, [_OLD_SUPERVISOR])
        raise InvalidRequest(f"{error}; no node was restarted") from error


def _ask(settings: Config, node: NodeId | None) -> drift.Answers:
    try:
        return ask_statuses(settings, [each.id for each in settings.nodes if node in (None, each.id)], settings=True)
    except (KeyRefused, ClusterReplaced):  # The restart may be the fix. The supervisor knows the changes too.
        return {}
