"""Which changes of a job leave a service behind."""

import pytest
from msgspec.structs import replace

from zraft.cluster.oldservices import Fate, left_behind
from zraft.config import HookProgram, Hooks
from zraft.config.effective import Report, settings_of
from zraft.config.loading import load_file_alone

DEBT = {"job": 1, "is_lasting": True, "links": '{"/srv/current": "/srv/1"}'}


def report(leader="/start", follower="/stop", mode="oneshot", debts=()):
    hooks = Hooks(
        leader=leader and HookProgram((leader,), mode),
        follower=follower and HookProgram((follower,), cwd="/srv/current"),
    )
    settings = load_file_alone(
        "/srv/cluster.yaml", "nodes: [{id: n1, peer: 'tcp://h:1', client: 'tcp://h:2', events: 'tcp://h:3'}]"
    )
    return Report(settings.path, settings_of(replace(settings, hooks=hooks)), debts_at_start=debts)


@pytest.mark.parametrize(
    ("old", "new", "fates"),
    [
        (report(), report("/a", "/b", debts=[DEBT]), [Fate.GIVEN_UP]),
        (report(), report(None, None, debts=[DEBT]), [Fate.GIVEN_UP]),
        (report(), report(follower=None, debts=[DEBT]), [Fate.GIVEN_UP]),
        (report(), report("/a", debts=[DEBT]), [Fate.RETRIED]),
        (report(), report("/a", "/b"), []),
        (report(), report(debts=[DEBT]), []),
        (report(), report(follower="/b", debts=[DEBT | {"links": ""}]), []),
        (report(), report(follower="/b", debts=[DEBT]), [Fate.MISSED]),
        (report(mode="service"), report("/a", "/b", debts=[{}]), []),
        (report(mode=None), report("/a", "/b", debts=[{"job": 1}]), []),
    ],
)
def test_only_a_debt_of_a_replaced_pair_counts(old, new, fates):
    found = [*left_behind({"n1": old}, {"n1": new}, new)]
    assert [(each.fate, each.directory) for each in found] == [(fate, "/srv/1") for fate in fates]


def test_silent_node_is_not_taken_for_clean():
    assert [each.fate for each in left_behind({"n1": report()}, {}, report(None, None))] == [Fate.UNKNOWN]
