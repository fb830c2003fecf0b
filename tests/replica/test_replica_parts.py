"""A registered part gets its turns, and its deadline counts."""

from math import inf

import pytest

from zraft.replica.parts import Part, Schedule


@pytest.mark.parametrize(("leads", "order", "deadline", "due_at"), [(True, "abcd", 11, -inf), (False, "acd", 12, 7)])
def test_parts_run_in_order_and_those_of_a_leader_only_there(leads, order, deadline, due_at):
    ran = []

    def part(name, wait_ms, **more):
        return Part(lambda now: ran.append(name) or name == "c", lambda now: now + wait_ms, **more)

    early = [part("a", 3, due_at=lambda: 7), part("b", 1, polls=lambda: True, is_for_leader=True)]
    late = [part("c", 2, due_at=lambda: 8), part("d", 4, polls=lambda: False), Part(None, None)]
    (schedule := Schedule(early, late, leads=leads)).run_early(10)
    assert schedule.run_late(10) and "".join(ran) == order
    assert (schedule.deadline(10), schedule.due_at()) == (deadline, due_at)
