"""A watch of a new store can begin with revision 1, as programs written for etcd do."""

from zraft.machines.kv.changes import read
from zraft.machines.kv.commands import WatchRest
from zraft.machines.kv.keyspace import KeySpace
from zraft.machines.work import finish


def put(space: KeySpace) -> None:
    space.put(b"a", b"x")
    space.finish()


def test_nothing_came_before_the_first_change_of_a_new_store() -> None:
    space = KeySpace()
    space.keep_history()
    put(space)
    news = finish(read(space, WatchRest(1, [(b"", b"")]), term=1))
    assert (len(news.changes), news.next, news.compacted) == (1, 3, 0)


def test_first_change_of_an_older_store_is_not_known() -> None:
    space = KeySpace()
    put(space)
    space.keep_history()
    put(space)
    assert finish(read(space, WatchRest(1, [(b"", b"")]), term=1)).compacted == 2
