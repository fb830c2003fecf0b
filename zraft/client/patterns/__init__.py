"""Common uses of coordination, each a thin layer over locks, leases, watches and transactions.

`singleton` keeps work running in one process at a time. It uses these modules:

* `lifecycle` is its state machine, and `runs` starts and stops the work.
* `lock_times` computes when the work must stop.
* `standby` is its lock. `reaper` removes dead processes from the lock's queue, if a `witness` allows that.
* `other_work` tells whether the work may outlast its callbacks, and `handover` keeps the lock for that long.
* `exits` closes it when the program ends.
* `deadlocks` and `servers` detect common mistakes: waiting for one's own singleton, and the wrong process of a server.

`once` has work succeed a single time. `attempts` records its last attempt, and `attempt_list` reads those records.
`semaphore` admits several holders at a time, and `owners` knows which thread or task has which slot. Once, semaphore
and the plain lock share the handling of ``with`` statements:

* `blocks` matches the end of each block to its beginning.
* `call_sites` finds where a block was entered or left.
* `exit_callbacks` provides the exit methods, and releases what an interrupted block has left held.

`asynchronous` has singleton, once and semaphore for asyncio. `mirror` is the cache of a `DistDict`, and `dict_items`
tells its items from the keys of locks.
"""
