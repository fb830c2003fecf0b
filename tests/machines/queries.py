"""Queries for fake nodes, which need not pause between them as a replica does."""

from functools import partial

from zraft.machines.state import answer_all
from zraft.machines.work import finish


def query_all(machines, machine, queries):
    return finish(answer_all(partial(machines.answering, machine), queries, lambda: False))
