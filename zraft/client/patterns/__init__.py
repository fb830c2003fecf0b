"""Common uses of coordination, each a thin layer over locks, leases, watches and transactions.

* `singleton` keeps work running in one process; `lifecycle` is its state machine, `runs` starts and stops the work,
  and `exits` closes it when the program ends.
* `once` has work succeed a single time.
* `semaphore` lets some holders in at a time. Both keep their ``with`` statements in `blocks`. `owners` knows
  which thread or task has which slot.
* `mirror` is the memory of a cached `DistDict`.
* `asynchronous` has the first three for asyncio.
"""
