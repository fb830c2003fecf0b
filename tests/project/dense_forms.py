"""Finds three forms that save a line at the reader's cost. To list them:  python -m tests.project.dense_forms PATH..."""

import ast
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

PARALLEL = "parallel assignment"
NESTED = "nested conditional expression"
MULTIPLIED = "multiplication by a condition"
_CONDITION = re.compile(r"_?(is|has|may|can|was|are|must|needs|with|adds)_\w+|stays|bool|any|all")
EXCEPTIONS = {
    "Another thread, a signal handler or an interrupt could see the assignment half done.": """
        client.leases:Loss.follow
        client.patterns.mirror:Mirror._begin
        client.patterns.runs:ThreadRun._start
        client.patterns.singleton:Singleton._start_work
        client.transport.connection:Connection._admit
        client.transport.session:ClientSession.restart
        client.watches:Backlog.add
        client.watches:Backlog.remove
        client.watching.watch_check:ClusterCheck.advance
        contrib.apscheduler:_SharedScheduler.attach
        contrib.rounds:Rounds.begin
        discovery.resolver:Resolver.look
        keys:Keyring.read_again
        monitor.log_feed:LogFeed.want
        node.reporting.log_sinks:attach
    """,
    "Data or the job depends on this code, and the plain form may not do the same.": """
        client.patterns.mirror:Mirror._follow
        client.patterns.other_work:leaving
        hooks.guard.command:CommandGuard.serve
        hooks.guard.keeper_process:ActiveRun._handle_report
        hooks.guard.run_queue:RunQueue.ended
        hooks.guard.script_lease:GuardLeases.begin
        hooks.guard.script_lease:GuardLeases.finished
        hooks.guard.script_lease:GuardLeases.take_afterwards
        machines.replicated.codec.columns:Columns._advance
        machines.replicated.codec.columns:Columns._follow
        machines.replicated.codec.columns:_open_record
        machines.replicated.codec.columns:contents_of
        machines.replicated.codec.compare:Comparer._flatten
        machines.replicated.codec.convert:Converter.convert
        machines.replicated.codec.graph:GraphWriter._add_parts
        machines.replicated.codec.graph:GraphWriter._visit
        machines.replicated.codec.graph:GraphWriter.write
        machines.replicated.codec.shapes:Shape.converted
        machines.replicated.codec.shapes:_Builder._add_container
        machines.replicated.codec.sharing:SharedObjects.links
        machines.replicated.codec.sharing:size_of
        machines.replicated.codec.writer:Writer._columns
        machines.replicated.codec.writer:Writer._factory_name
        machines.replicated.codec.writer:Writer._flatten
        machines.replicated.codec.writer:Writer._others
        machines.replicated.codec.writer:Writer._scalars
        machines.replicated.codec.writer:Writer._sequences
        storage.data_directory:start_from
        storage.recovery:Recovery._replay_last
        storage.snapshots:encode_head
        storage.verify:RecordChecker._check_truncation
        storage.verify:_DirectoryCheck._identify
        storage.verify:_DirectoryCheck.run
        storage.wal:SlotWriter.write
        storage.wal:Storage._start
    """,
    "The plain form may not do the same, and only tests with processes run this code.": """
        client.transport.event_loop:EventLoop._drop_nodes
        floating_ip.service:Service._report
        gateway.server:run
        hooks.running.command_runner:Runner.begin_locked
    """,
}
"""For each reason, the functions that may keep one of the forms, as ``MODULE:FUNCTION``."""


class Found(NamedTuple):
    """One use of a form."""

    form: str
    owner: str
    """The dotted name of the function or class around it; empty at the top of a module."""
    line: int


def dense_forms(node: ast.AST, owner: str = "") -> Iterator[Found]:
    """Yield each use of the three forms in a tree."""
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        owner = f"{owner}.{node.name}".removeprefix(".")
    if _is_parallel(node):
        yield Found(PARALLEL, owner, node.lineno)
    if isinstance(node, ast.IfExp) and sum(isinstance(each, ast.IfExp) for each in ast.walk(node)) > 1:
        yield Found(NESTED, owner, node.lineno)
    if (
        isinstance(node, ast.BinOp)
        and isinstance(node.op, ast.Mult)
        and any(map(_is_condition, (node.left, node.right)))
    ):
        yield Found(MULTIPLIED, owner, node.lineno)
    for child in ast.iter_child_nodes(node):
        yield from dense_forms(child, owner)


def _is_parallel(node: ast.AST) -> bool:
    """Return whether a node is an assignment with a tuple on both sides."""
    if not isinstance(node, ast.Assign) or not isinstance(node.value, ast.Tuple):
        return False
    return any(isinstance(target, ast.Tuple) for target in node.targets)


def _is_condition(node: ast.expr) -> bool:
    match node:
        case ast.Compare() | ast.UnaryOp(ast.Not()):
            return True
        case ast.BoolOp(values=values):
            return any(map(_is_condition, values))
        case ast.Name(name) | ast.Attribute(attr=name):
            return bool(_CONDITION.fullmatch(name))
        case ast.Call(function):
            return _is_condition(function)
    return False


if __name__ == "__main__":
    for path in map(Path, sys.argv[1:]):
        for file in [path] if path.is_file() else sorted(path.rglob("*.py")):
            for each in dense_forms(ast.parse(file.read_text())):
                print(f"{file}:{each.line}: {each.owner}: {each.form}")
