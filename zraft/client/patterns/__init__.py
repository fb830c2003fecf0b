"""Common uses of coordination, each a thin layer over locks, leases, watches and transactions.

* `singleton` keeps work running in one process; `runs` starts and stops that work in a thread.
* `once` has work succeed a single time.
* `semaphore` lets some holders in at a time. Both keep their ``with`` statements in `blocks`.
* `mirror` is the memory of a cached `DistDict`.
* `asynchronous` has the first three for asyncio.
"""
