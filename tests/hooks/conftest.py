"""Fixtures for guards and for nodes with a guard. They check that no process outlives its test."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.hooks.hooks_rig import GuardUnderTest, NodeUnderTest, await_gone


@pytest.fixture
def start_guard(tmp_path: Path) -> Iterator[Callable[[], GuardUnderTest]]:
    """Start guards of one node, one after the other."""
    started: list[GuardUnderTest] = []

    def start() -> GuardUnderTest:
        started.append(GuardUnderTest(tmp_path))
        return started[-1]

    yield start
    for guard in started:
        guard.process.close(0, guard.take)


@pytest.fixture
def guard(start_guard: Callable[[], GuardUnderTest]) -> GuardUnderTest:
    return start_guard()


@pytest.fixture
def gone() -> Any:
    return await_gone


@pytest.fixture
def start_node(tmp_path: Path) -> Iterator[Callable[..., NodeUnderTest]]:
    started: list[NodeUnderTest] = []

    def start(*wrapper: str) -> NodeUnderTest:
        started.append(NodeUnderTest(tmp_path, *wrapper))
        return started[-1]

    yield start
    for node in started:
        if node.process.returncode is None:
            node.kill()
        await_gone(node.guard)
