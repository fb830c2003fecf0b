"""Visits every order of events for the script lease, within bounds, and checks that leader scripts never overlap.

There is no second model: `host` runs the product's `LeaseHolder`, `LeaseNotices`, `HookScheduler`, `Lifecycle`,
`RunQueue` and `LeaseState`. `search` goes through the states breadth first, so the trace of an overlap is a shortest
one. ``scripts/explore`` runs it.

**Bounds.** Two hosts can hold the lease; other voters make up the majorities. `search.Bounds` limits the terms, the
time and the number of faults; `search.SHORT` and `search.LONG` have the values. Time passes in ticks of a second.
``yield_after_ms``, ``grace_ms`` and the timeout of the `follower` script are one tick each, and ``kill_margin_ms`` is
0, so the handover time has no slack.

**Events without a limit.** An election; a commit, also one that its leader learns of after the next election; an
answered heartbeat; the arrival of a notice or of a newer term; the end of a script. Each may also not happen, for any
time: that is a partition, or a slow script.

**Faults.** A node crashes, and may start again. A guard crashes. A node freezes, and may wake. The reports of a guard
are late. A script fails. The operator restarts the script, or pauses scripts and may resume them.

**Assumptions.**

- Raft is an oracle that keeps its promises: one leader per term, each with all committed entries, and no quorum for a
  leader once the next has won. The simulator checks the real core against these.
- Clocks have the same rate, no host is suspended, and a guard is never late. The simulator varies these.
- An order reaches the guard at once, and a killed process is gone at once.
- Each node may always start the script. Fitness only withholds starts, so `Placement` does not run.
- A ``oneshot`` script is in effect until a `follower` script has ended, with whatever result.
"""
