"""The simulator: a whole cluster in virtual time, with fault injection and invariant checks.

Nodes run the production code: the replica with its Raft core, the log, sessions, state machines and hook scheduling.
Only clock, network, disk and guard are simulated. Time is a heap of events, and all randomness comes from one seed. The
same seed gives the same run, event by event, on any host, so a seed is a complete bug report.

A simulation has two phases. In the safety phase, faults happen, and no invariant may be violated. In the liveness phase
the faults have ended, and the cluster must make progress in time.

Reading order
=============

1. `run` runs one simulation, `campaign` many.
2. `plan` draws the parameters and faults of a simulation from its seed.
3. `timeline` has virtual time, clocks and seeded randomness.
4. `node` is a simulated node; `cluster` has all nodes; `context` is what they share.
5. `network`, `disk`, `disk_thread`, `durable`, `guard`, `health_check` and `event_file` are the environment of a
   node. `host` reports on the node's process to its replica, and `observer` publishes events for the monitor.
6. `faults` causes the faults of the plan; `copies` has clones and rollbacks.
7. `violation` lists the invariants, `invariants` and `script_checker` check them, and `liveness` runs the second phase.
   `stop_checker` checks the promise of a stopped job, and `run_checker` the job's history.
8. `clients` uses the state machines of `machines` and writes a `history`, which the `checkers` compare with the log.
   `newer_requests` adds transactions, ranges and compactions.
9. `session_client`, `lock_client` and `watch_client` run the decisions of the product's client, each in a
   `client_process`. `keepalive` and `watcher` stand in for the threads that keep its leases alive and ask for its
   watches.
10. `disasters` recovers nodes of a second cluster, and `generations` checks that old and new data never mix.
11. `own` tests a user's state machine.
12. `rest` checks that hooks stop restarting.
13. `jobs` compares the health status that ``zraft status`` reports with what a user's job really does.
14. `power_off` has a cluster with a power-off hook.
15. `reloads` has a cluster whose nodes take other jobs in place.
16. `wipes` has a cluster of which a majority loses its data.

What is simulated
=================

An *event* is one item of the heap, such as a message that arrives, a sync that ends, a turn of an event loop, a fault
or a step of a client. An item that has become obsolete, such as a timer that was reset, does not count.

*True time* is the virtual time of the heap. Each host has its own clock, which may run faster or slower.

A *node* has three actors with queues between them: the event loop, the disk thread and the guard. So a disk can stall
while heartbeats continue, and hooks run while the loop hangs. Work takes no virtual time, so a turn of the loop runs
out of its time budget at random points. Messages, snapshots and crashes can then arrive while an entry is half applied.

Codes such as I23, L7, C1 and V1 name the invariants, which `violation` lists.

A *disk* has two images, one visible and one durable. A write becomes visible and durable when its sync ends. If the
process ends before that, the write is interrupted at any operation. Bits can flip on a stopped disk, in data that a
slot of the log covers. The log must then refuse to start, or start and know what it lacks (`Durable.replace_damaged`).
Lost, misdirected and stale sectors are not simulated: the log can only refuse to start, or not notice them.

A *suspended host* stops with its disk and guard, while its clock continues, like CLOCK_BOOTTIME.

Not simulated are real sockets and their authentication, processes and their signals, and lack of memory. Tests with
real processes cover them.
"""
