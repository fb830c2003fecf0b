"""Why two leader hooks never run at once, and how long the next leader waits for that. No I/O.

The **script lease** of a term prevents two leader hooks from running at once. Elections alone cannot do this:
leadership moves within milliseconds, but a hook needs seconds to end.

The *holder* is the node that has the lease. A *notice* is the message by which the holder's guard tells the other nodes
that the lease has ended. It contains a secret that the guard reveals only then. A *pause* is ``zraft hooks pause``.

One rule keeps two copies of the job apart:

    The job is down on a host when its processes are gone and the user's follower hook, if there is one, has exited
    with 0. The next leader waits for that. Time ends the wait only if that host is silent, and has reported no failure.

Steps 1 to 9 are about the processes, 10 to 13 about the follower hook, and 14 to 16 about changes, restarts and
removals. A follower hook with ``on_failure: retry`` or ``ignore`` is outside the rule. At a shutdown, the hook `stop`
counts as the follower hook.

Why the lease is safe:

1. The guard ends a leader hook ``yield_after_ms`` after the *sending* of the last heartbeat round that a quorum
   answered in its term. At most ``grace_ms + kill_margin_ms`` later, it has killed the hook and everything that the
   hook has started. A retry or a restart runs under the same lease, with the same deadline. For a pause, see 7.
2. A voter that has voted in a newer term answers no heartbeat round of an older one. The quorum that answers a round
   and the quorum that elects a leader have a voter in common. So every round that counted for an old leader was sent
   before the next leader won.
3. Hence, once *any* leader of a later term has won, and ``handover_ms`` (the sum of these times) has passed, the
   earlier hooks are gone. A node counts from when its process first knew such a leader. After its own election it waits
   at least yield, grace and margin, so that a living holder, which reports only to the leader, can do so.
   Clock rates may differ, so the leader waits longer by the largest permitted difference (`free_from`).
4. By then the leader has applied an entry of its own term, so its log contains every lease ever committed (leader
   completeness). No hook runs under an uncommitted lease, because the guard gets its order only after the entry is
   committed and applied.
5. Only the last lease matters: its holder had waited for the one before. By induction this covers all earlier leases.
   A node does not wait for its own notice. So it requests no lease while its old hook or that hook's cleanup is
   still ending: the notice of an unused new lease would hide them. `HookScheduler.wants_lease` checks that, by the
   runs whose end the guard has not reported (`OrderedRuns.active`).
6. A notice ends the wait earlier. It proves that the guard has found no process of the hook left, and it cannot be
   forged.
7. A pause takes the deadline of step 1 away, but only after the log has marked the lease as *unbounded*. By step 4,
   the next leader knows that mark, and no time ends its wait. One of three things does:

   * A notice.
   * A second entry for the same lease, which its holder appends after the pause, once its guard has a deadline again.
     The leader appends a pause or its end only when all earlier such entries are applied. So no whole further pause
     lies unseen before that second entry.
   * The removal of the holder, and then the handover time. **This is an assumption, and no proof**: the holder has
     learned of its removal, or its host is off. So only an operator removes, replaces or renews such a member, and the
     commands ask first (`zraft.admin.job.removal`). No pause begins while its holder is being replaced.
8. A stop of the job takes no deadline away, and shortens no wait. From its proof until a start is committed, no
   leader hook runs:

   * A new lease that follows the stop in the log is void. So by steps 4 and 5, only the last lease before it matters.
   * Step 3 counts from the election of a later leader, since a holder that still leads could renew its lease. So the
     holder gives up its term when it applies the stop, or once its job has finished (step 9). Only an established
     leader of a later term has a proof.
   * That proof is a notice, or the handover time. For an unbounded lease it is only a notice: the assumption of step 7
     does not count here. No pause begins during a stop, and no stop during a pause.
   * Neither says that a follower hook has stopped a service: outside the rule, the guard sends its notice after a
     failed cleanup, or before any. So if the user has such a hook, the last holder must report
     its success, in that later term. The holder reports the cleanup as owed from before each run starts, and starts no
     run once it knows a later term. So no outdated report claims a success.
   * The leader records the proof with the number of the stop, and the command reads it linearizably. So a deposed
     leader cannot vouch for a stop that a start has ended.
9. A planned stop may give the job ``stop_grace_ms`` to finish, which is no part of ``handover_ms``. Step 1 still holds:

   * The order ``finish`` sends the stop signal, but leaves the lease open. The holder keeps leading and renewing.
   * Both the guard and the keeper keep watching the deadline. When it passes, or the lease closes for another reason,
     they move SIGKILL forward to ``grace_ms`` from then. No order can move SIGKILL back.
     In a pause there is no deadline, and step 7 applies as to any running job.
   * If another term has begun during a pause, the job finishes at the resume although its node no longer leads that
     term. Its lease stays unbounded, so by step 7 the next leader waits for the notice. A node that learns of its
     removal cuts the stop short.
   * A start may end a stop of the job meanwhile. That stop has no proof, because the holder still leads its term.
10. The leader acquires the lease only once it no longer has to wait for the last one. It appends nothing until then, so
    step 5 holds: however many elections follow, there is one holder to deal with. One of these shows that the job is
    down there, and ends the wait at once (`LastHolder`):

    * A notice. Under the rule, the guard sends it only after a cleanup has succeeded.
    * The holder's report, in a later term, that it follows the rule and that its follower hook has succeeded. As in
      step 8, such a report is never outdated. A new process reports the cleanup as owed until its first one has
      succeeded. The report has no secret, so **this assumes** that no other process has that node's name.
    * A proved stop of the job, which includes such a report (step 8).
    * The holder's report that its kernel has booted since that lease, once its follower hook has run, with any result.
      **This assumes** that the service does not start by itself at a boot.
    * A success of the power-off hook, in a run that began for that lease, if the holder has been silent since that
      run's start. **This assumes** that the hook tells the truth. No node resumes a lease after a restart.
    * The operator's word, ``zraft job start --assume-stopped``. It names the lease, so it counts for no later one.
      A holder that has opted out of the rule since its cleanup failed reports the same.
11. Without such evidence, the time of step 3 counts from the last moment at which the holder said that the job may be
    up. Its node says so in each report, and its guard by *signs of life*. After a report of a failure, no time ends the
    wait. That is a cleanup that has failed, or a process that the guard may not kill.

    ``handover_ms`` adds the cleanup's timeout and a second margin to the times of step 1. The cleanup starts at the
    latest when the leader hook is gone. So a silent host whose cleanup succeeds in time is down when the wait ends. If
    it fails or times out there, nothing can tell the leader; only a power-off hook covers that. So the wait does not
    include the grace period of a cleanup that has timed out.

    The wait is by time alone in two cases. A process that survives SIGKILL hangs in the kernel, and runs no more code.
    Or no node that answers this leader has heard of the failure (step 15).
12. A leader hook that has exited with 0 may have left a daemon, which the cleanup must find alive. So the guard *parks*
    that run in place of ending it, and starts the cleanup. Step 1 then holds with the longer ``handover_ms``:

    * The daemon gets its stop signal when the cleanup has ended, and at the latest one timeout of the cleanup after the
      lease has closed. Its keeper knows that time too. SIGKILL follows after the grace period.
    * The cleanup of a parked run starts at once, without waiting for a grace period. So a run uses that period either
      before its cleanup or after it, and ``handover_ms`` counts it once.
    * Until the parked run is over, the cleanup does not count as ended. So no notice is sent, no success is reported,
      and no other hook starts.
13. With a power-off hook, silence ends no wait either: the leader turns the holder's host off. Step 11 applies instead
    to a holder that reports no such hook, and with ``on_power_off_failure: wait`` while the hook fails or hangs. A run
    that was only interrupted is made again. `zraft.replica.job.power_off` says when the hook may run.
14. A run uses the settings with which its lease was requested, so step 3 holds when the job changes. A leader that has
    or has requested a lease first gives up its term, as in step 8. The node takes the new settings only when no run is
    active and no cleanup is pending, or when they repair the failed hook (`retirement`). A node that restarts with a
    pending cleanup, but without its hook, reports a failure (step 11), until its earlier guard has completed it.
15. Each node remembers one thing about the last lease: its stop has *failed*, or its job is *down* (`StopMemory`).
    No log entry could hold that, since stops also fail while there is no quorum.

    * Down is final, since no node resumes a lease, so it outranks a failure. It follows from the evidence of step 10,
      except from a power-off, which the holder's next sign of life refutes.
    * A node stores a failure at once. It stores down only if that lease is still the last after a second, or at its
      shutdown. Losing that only brings the wait or the block back.
    * Each node tells its leader, by the notice if it has one, and the leader tells the others. So a leader hears of a
      failure within the shortest wait of step 3, if a node that answers it has. The holder's own word outranks theirs.
    * A block ends when the job is down, or when the holder reports that it is outside the rule, with no process left.
      It can outlast the holder's membership, and then needs a notice or the operator's word.
16. A removal shortens no wait, but a removed holder is no longer heard. So the leader keeps the holder a member while
    its stop has failed, and while it answers and may still be stopping (`Removals`). A leader that has the job first
    gives it up. A silent holder without a known failure may leave, and so may any other during a pause (step 7).

This needs neither synchronised clocks nor leader leases. It does need votes to survive a crash (step 2).
`tests.explorer` checks the code against this proof, for every order of events within its bounds.
`zraft.simulation.jobs` adds removals and a third node. `zraft.floating_ip.script` has the bound for an address.
"""

import math
from collections.abc import Collection
from typing import NamedTuple

from zraft.hooks.programs import HookSettings
from zraft.raft.types import NodeId
from zraft.wire.script_lease import HeldLease


def free_from(held: HeldLease | None, since_ms: float, shown: bool, others: Collection[NodeId], drift: float) -> float:
    """Return the time from which a leader may acquire the script lease, given the last lease in the log, `held`.

    `since_ms` is when that lease ended at the latest, by this leader's clock: when this leader won, or later, when it
    noticed that the holder was removed, or last heard that the job may be up. `shown` says that a notice proves that
    nothing is left of the lease's hook. `drift` is `clock_drift_max`.

    `others` are the other members. An old lease of this node itself never causes an endless wait, because the node
    knows when its hook has ended, and requests no lease before.
    """
    if held is None or shown:
        return since_ms
    if held.unbounded and held.lease.node in others:
        # The hook may run without a deadline. Only a notice or the removal of its node ends the wait.
        return float("inf")
    return since_ms + with_drift(held.lease.handover_ms, drift)


def with_drift(ms: float, drift: float) -> float:
    """Return how long one clock must wait until `ms` have passed on any other; `drift` is `clock_drift_max`."""
    return ms * (1 + drift) / (1 - drift)


class Part(NamedTuple):
    """One named part of the longest time that the next leader waits before it starts the job."""

    what: str
    ms: int


def parts(settings: HookSettings) -> list[Part]:
    """Return the parts that add up to `HookSettings.handover_ms`."""
    margin = Part("kill margin", settings.kill_margin_ms)
    found = [Part("yield after", settings.yield_after_ms), Part("grace", settings.grace_ms), margin]
    if (hook := settings.cleanup.timed) is not None:
        found += [Part(hook, settings.programs[hook].timeout_ms or 0), margin]
    assert sum(part.ms for part in found) == settings.handover_ms, "the parts do not add up to handover_ms"
    return found


def waits_ms(settings: HookSettings) -> int:
    """Return how long the next leader waits at most before it starts the job, allowing for clock drift."""
    return math.ceil(with_drift(settings.handover_ms, settings.clock_drift_max))
