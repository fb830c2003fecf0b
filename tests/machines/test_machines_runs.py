"""Short commands of a user's machine follow each other without a pause. No answer may depend on where pauses fall."""

import sys
from random import Random

import msgspec
import pytest

from zraft.errors import InvalidRequest
from zraft.machines import feature_level
from zraft.machines.state import Machines
from zraft.machines.user.call_timer import Unwatched
from zraft.raft.types import Entry, EntryKind
from zraft.wire.requests import ANSWERS_BYTES_MAX, Answer, Batch


class Sometimes(Unwatched):
    """Lets a share of the commands follow at once, and records all that it is told of."""

    def __init__(self, share):
        self.share, self.random, self.told, self.runs = share, Random(1), [], 0

    def begin(self, machine, kind, data):
        self.told.append(data)
        self.runs += 1

    def goes_on(self, command):
        if self.random.random() >= self.share:
            return False
        self.told.append(command)
        return True


class Moody:
    def __init__(self):
        self.count = 0

    def apply(self, command, at):
        self.count += 1
        match command:
            case b"refuse":
                raise InvalidRequest("no")
            case b"text":
                return "text"
            case b"long":
                return bytes(ANSWERS_BYTES_MAX // 10)
            case b"limit":
                sys.setrecursionlimit(sys.getrecursionlimit() - 100)
            case b"dive":
                return b"%d" % self.depth()
        return b"%d" % (self.count // len(command))

    def depth(self):
        try:
            return 1 + self.depth()
        except RecursionError:
            return 0


def answers_to(commands, watch):
    machines = Machines({"moody": Moody()}, watch=watch)
    machines.feature_level = feature_level.KEYS
    return machines.apply(
        Entry(1, 1, EntryKind.COMMAND, 0, msgspec.msgpack.encode(Batch(0, 0, "moody", commands)))
    ).value


@pytest.mark.parametrize("share", [0.7, 1])
def test_answers_are_those_of_single_commands(share):
    kinds = [b"plain", b"refuse", b"text", b"", b"limit", b"dive"]
    commands = Random(1).choices(kinds, [20, 1, 1, 1, 1, 1], k=600)
    watch, limit = Sometimes(share), sys.getrecursionlimit()
    assert answers_to(commands, watch) == answers_to(commands, Unwatched())
    assert watch.told == commands
    assert watch.runs < len(commands) / 2
    assert sys.getrecursionlimit() == limit


def test_long_answers_defer_the_same_commands():
    commands = [b"long"] * 20
    answers = answers_to(commands, Sometimes(1))
    assert answers[-1] == bytes([Answer.DEFERRED])
    assert list(map(len, answers)) == list(map(len, answers_to(commands, Unwatched())))
