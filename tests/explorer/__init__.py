"""Visits every order of events for the script lease, within bounds, and checks that the job never runs twice at once.

The job is *in effect* on a host while its leader hook runs, or has left effects that no follower hook has undone. A
*notice* is the message with which a guard proves that its lease has ended. The *handover time* is how long a new
leader waits if it gets no notice.

Searches with `Bounds.stops` also stop and start the job. They check that the job is not in effect from the moment at
which a leader has the proof of a stop (`LeaseHolder.stopped_from`) until a start is committed. The report on the
follower hook can only delay that moment; the simulator checks it.

Searches with `Bounds.finishes` give the job a stop grace that outlasts the search. A planned stop may begin whenever
the job runs, and a stop of the job begins one too. Every other event may happen meanwhile.

In searches with `Bounds.blocks`, the follower hook has its default ``on_failure`` (`blocking_host`); in the others it
has ``retry``. If it blocks, the job is in effect until that hook has *succeeded* and no process is left, or the host is
off. With the mode ``any``, the leader hook may exit with 0 and leave a daemon. These searches also check:

- The daemon gets no signal before the follower hook has ended, or has used up its timeout. Until the
  daemon is gone, no notice is sent, no success is reported, and no other hook starts (step 12).
- A leader's wait lasts exactly the handover time from the first later election or the last "may be up", and a shorter
  time from its own election (step 3). It has no end after a failure (step 11).
- That holds too if an earlier process or a third node has heard of the failure (`Bounds.node_restarts`). A node that has
  known for a second that the job is down still knows that after a restart (step 15).
- The wait ends at once when the leader hears of a successful retry, a reboot or the operator's word (step 10). A
  failed follower hook is tried again.
- The one overlap allowed is the limit of step 11: the follower hook has failed, no process of the job is left, and
  the next leader has heard neither of that failure nor anything else for the handover time.

Searches with `Bounds.power_off` add a power-off hook (`switched_host`), and lose that limit. They also check that no
run of the hook is needless: it starts only against the last lease holder, on a leader whose quorum has answered after
the due time, and is killed when that host responds. With ``wait``, an overlap is allowed once a run of the hook has
failed. One search begins with a lease holder that is lost for good (`Bounds.is_holder_lost`). It has few enough events
to let a pause interrupt the hook for a whole lease wait (`Bounds.interruptions`).

Searches with `Bounds.reloads` let a node take a new job in place, with a longer or shorter lease (`reloads`). A second
reload calls the first off, or changes the job back. A process that starts after a crash has the new job. These
searches also check that the job changes only while none of its hooks runs. If the follower hook blocks, the old service
must be down too, unless its stop has failed and the new job repairs that hook (step 14).

There is no second model: `host` runs the product's `LeaseHolder`, `LeaseNotices`, `HookScheduler`, `Lifecycle`,
`RunQueue` and `LeaseState`. `search` goes through the states breadth first, so the trace of an overlap is a shortest
one. `states` numbers the states of each host. ``scripts/faults/explore`` runs the search.

**Bounds.** Two hosts can hold the lease; other voters make up the majorities. `search.Bounds` limits the terms, the
time and the number of faults; `search.SHORT` and `search.LONG` have the values. Time passes in ticks of a second.
``grace_ms`` and the timeout of the follower hook are one tick each, ``yield_after_ms`` is one or two, and
``kill_margin_ms`` is 0, so the handover time has no slack. Each search asserts that it has reached its `purpose`.

**Events without a limit.** An election; a commit, also one that its leader learns of after the next election; an
answered heartbeat; the arrival of a notice or of a newer term; the end of a hook. Each may also not happen, for any
time: that is a partition, or a slow hook. If the follower hook blocks: the arrival of a report, also of an old one, or
of a guard's sign of life or failure; and the exit of a daemon. With a power-off hook: the moment at which the hook
turns the other host off, and a failure of that hook.

**Faults.** A node crashes, and may start again. A guard crashes. A node freezes, and may wake. The reports of a guard
are late. A hook fails. A service exits with 0, and ``on_success: restart`` starts it again. The operator restarts the
job, or pauses hooks and may resume them. The node cuts a planned stop short. If the follower hook blocks, a whole
host loses power and may boot. With a power-off hook, it also freezes and may resume.

**Assumptions.**

- Raft is an oracle that keeps its promises: one leader per term, each with all committed entries, and no quorum for a
  leader once the next has won. The simulator checks the real core against these.
- Clocks have the same rate, and a guard is late only if its whole host is frozen. The simulator varies these.
- There is no keeper. ``scripts/faults/overlaps --long-stops`` checks that it ends the job of a frozen guard.
- An order reaches the guard at once, and a killed process is gone at once.
- Each node may always start the job. Fitness only withholds starts, so `Placement` does not run.
- With ``retry``, a ``oneshot`` job is in effect until a follower hook has ended, with whatever result, or timed out.
- The power-off hook exits with 0 only after it has turned its target off.
- The operator's word is true when it is first given. A service does not start by itself at a boot.

**Branches left out.** The tests of `zraft.hooks` and `zraft.replica` have these:

- Removed members, clean stops, and proposals that the core refuses. The simulator draws these.
- What a restarted node reads of its earlier leases and pending cleanups; a lost file of step 15; and notices that come with a vote request.
- Stop hooks and notification hooks; a run without a lease; retries of a failed cleanup that are
  given up. A reload that ends the blocking of a follower hook, which the simulator draws.
- A hook that cannot be started or has a process that escapes or survives SIGKILL; a cleanup that is interrupted, or
  killed before a pause.
- An order or a renewal that reaches the guard after a newer one, or after the guard has closed that lease.
- ``due_ms`` of the queue: guards act at each tick.
"""
