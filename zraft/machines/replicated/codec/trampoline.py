"""Recursion without Python's stack, for values of any depth."""

from collections.abc import Generator
from typing import Any

Call = Generator[Any, Any, Any]
"""A generator that yields another `Call` in place of a recursive call, and is sent the result."""


def run(call: Call) -> Any:
    """Run a recursive generator on an explicit stack, and return its result. An exception ends all calls at once."""
    stack = [call]
    result = None
    while stack:
        try:
            stack.append(stack[-1].send(result))
            result = None
        except StopIteration as end:
            stack.pop()
            result = end.value
    return result
