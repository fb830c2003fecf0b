"""Keeps the watches that are behind from holding up those that are current. No thread, socket or clock.

A query begins at the lowest revision of its watches, so one lagging watch would delay all others. Therefore a client
has two queries, the *lanes*, and each watch is in one of them:

* The *current lane* serves the watches that are up to date. A new watch, or one that has paused, joins it *on trial* if
  it is not far behind. One answer usually brings it up to date. If not, it moves to the other lane, and the current
  lane admits no further watch on trial until it is up to date again.
* The *catch-up lane* works in *sweeps*, from the lowest revision to the newest. A watch joins a sweep that has not
  passed its revision, or waits for the next. So no new watch sets a sweep back. At the end of a sweep, all of its
  watches go to the current lane.

A watch drops the changes that it has already. So it does no harm if both lanes have an answer for it.

The attribute `next` of a watch or a lane is the first revision whose changes it has not got yet. A watch that `is_full`
is paused, because too many of its changes are unread.
"""

from weakref import WeakKeyDictionary, WeakSet

from zraft.client.watches import Watch, WatchQueries
from zraft.wire.requests import Queries, Reply

NEAR = 10_000
"""A watch that lags by fewer revisions may try to catch up in the current lane. A node scans this many per answer."""


class Lanes:
    """Assigns each watch to one of two queries: one for up-to-date watches, and one for those that catch up."""

    def __init__(self, current: WatchQueries, behind: WatchQueries) -> None:
        self.current = current
        self.behind = behind
        self._on_trial: WeakKeyDictionary[Watch, int] = WeakKeyDictionary()
        """The watches that may still be moved to the catch-up lane, each with the number of its first query."""
        self._may_try = True
        """Whether the current lane admits lagging watches on trial."""
        self._catching_up: WeakSet[Watch] = WeakSet()
        """The lagging watches that the catch-up query serves, now or in its next sweep."""
        self._returning: WeakSet[Watch] = WeakSet()
        """The watches that have caught up, and have not yet joined the current lane."""
        self._newest = 0
        """The store's revision in the last answer to the current lane; 0 before."""

    @property
    def has_apart(self) -> bool:
        """Whether any watch lags and needs the catch-up query."""
        return bool(self._catching_up)

    def regroup(self, watches: list[Watch]) -> None:
        """Assign each watch to the current or the catch-up lane, and rebuild the current lane's query."""
        candidates = {each for each in (*self.current.watches(), *self._returning) if _goes_on(each)}
        members = candidates - {*self._catching_up}
        self._returning.clear()
        settled = [each.next for each in members if each not in self._on_trial]
        # The revision at which the current lane stands.
        front = min(settled) if settled else max((each.next for each in members), default=0)
        front = min(front, self._newest + 1) if self._newest else front  # A watch may begin in the future.
        for watch in watches:
            if watch.is_full:
                self._catching_up.discard(watch)
            elif watch in members or watch in self._catching_up:
                continue
            elif watch.next >= front or (self._may_try and watch.next + NEAR > front):
                self._on_trial[watch] = self.current.number + 1
            else:
                self._catching_up.add(watch)
        self.current.regroup(watches, self._catching_up)

    def ask_behind(self) -> Queries | None:
        """Return the next catch-up request. If one is pending, repeat it, so that the node reports its progress."""
        if not (self.behind.is_waiting and len(self.behind)):
            self._catching_up = WeakSet(filter(_goes_on, self._catching_up))
            before = self.behind.watches()
            # The sweep goes on from where it stands, with all watches that it has not passed. If it is empty, a new one
            # begins.
            reached = min((each.next for each in before if each in self._catching_up), default=0)
            sweep = [each for each in self._catching_up if each.next >= reached]
            if {*sweep} != {*before} or not sweep:
                self.behind.regroup(sweep)
        return self.behind.ask()

    def received(self, lane: WatchQueries, reply: Reply) -> Queries | None:
        """Pass a reply to `lane`, and move the watches that lag or have caught up to the other lane.

        A move sets `is_outdated` of the current lane. Return what `WatchQueries.received` returns.
        """
        rest = lane.received(reply)
        newest = 0 if reply.header is None else reply.header.revision
        if rest is None and lane is self.current:
            self._newest = newest
            self._judge_trials(reply.id)
        elif rest is None and len(lane) and lane.next > newest and lane.next + NEAR > self._newest:
            # The sweep has passed its node's revision. That node may lag, so it must also be near the current lane.
            self._end_sweep()
        return rest

    def _judge_trials(self, answered: int) -> None:
        """End the trials after the answer to the query `answered`; move the watches that hold others up to catch up."""
        reached = self.current.next
        if reached > self._newest:  # The current lane is up to date again.
            self._may_try = True
        if not self._on_trial:
            return
        # A watch that is up to date has passed its trial. One that has had an answer, and is still last, has failed it.
        self._on_trial = WeakKeyDictionary(
            (each, first) for each, first in self._on_trial.items() if each.next <= self._newest and _goes_on(each)
        )
        failed = [each for each, first in self._on_trial.items() if first <= answered and each.next <= reached]
        if failed and any(each.next > reached and _goes_on(each) for each in self.current.watches()):
            for each in failed:
                del self._on_trial[each]
            self._catching_up.update(failed)
            self._may_try = False
            self.current.is_outdated = True

    def _end_sweep(self) -> None:
        """Send the watches of a finished sweep back to the current lane."""
        for watch in self.behind.watches():
            if watch in self._catching_up:
                self._catching_up.remove(watch)
                self._returning.add(watch)
        self.behind.regroup([])
        self.current.is_outdated = True


def _goes_on(watch: Watch) -> bool:
    """Return whether a watch wants more changes: it is neither closed nor paused."""
    return not (watch.is_closed or watch.is_full)
