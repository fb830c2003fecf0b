"""The plan of one simulation: every parameter and every fault, drawn from the seed before the simulation starts.

Each plan has about half of all kinds of faults, each at its own rate. Sizes and timeouts are drawn too. Some bugs need
quiet, so a plan with every fault would hide them. Other bugs are hidden by a kind of fault that recovers from them, and
show only in a plan without it.

A plan is plain data. A run depends on nothing else, so a failure can be made smaller by a plan with fewer faults,
events or nodes.
"""

import shlex
from collections.abc import Iterable
from typing import Final

import msgspec

from zraft.config.job.definition import Mode
from zraft.errors import ConfigError
from zraft.hooks.deciding.health_check import CheckSettings
from zraft.hooks.programs import HookSettings, Program
from zraft.hooks.restart_policy import OnFailure
from zraft.raft.types import NodeId
from zraft.simulation.timeline import SeededRandom, chance, log_uniform

MESSAGE_FAULTS: Final = {
    "loss": "a message is lost",
    "duplicate": "a message arrives twice",
    "late_duplicate": "a message arrives again, up to ten election timeouts later",
    "reorder": "a message overtakes earlier ones on its link",
    "corrupt": "a byte of a message changes, or frames are missing; the receiver must reject it",
}
"""Rates are probabilities per message, between nodes and to and from clients."""
LINK_FAULTS: Final = {
    "slow_link": "a link takes 10 to 100 times as long",
    "clog": "a link delivers nothing for up to 5 s, then everything",
    "kind_filter": "one kind of message is lost, on all links",
    "isolate": "one node is cut off",
    "split": "the nodes are split into two groups",
    "bridge": "the nodes are split into two groups, and one node reaches both",
    "ring": "each node reaches only its two neighbours in a ring",
    "chain": "each node reaches only its neighbours in a row",
    "single_link": "the link between two nodes is cut",
    "one_way": "messages between two groups pass in one direction only",
    "client_side": "clients reach only a minority of the nodes",
    "swizzle": "the links of all nodes clog one after another and recover in another order",
}
ADDRESS_FAULTS: Final = {
    "swapped_addresses": "two nodes have each other's addresses",
    "rotated_addresses": "each node has the address of the next one",
    "stale_address": "some senders have an address for one node that leads to another",
}
"""Each of these may begin with a restart of all nodes, as when containers come back."""
PROCESS_FAULTS: Final = {
    "kill": "a process is killed; its disk keeps everything written, synced or not",
    "kill_all": "all processes are killed at once",
    "kill_in_recovery": "a process is killed during recovery, at any disk operation",
    "lose_all": "power loss: all unsynced writes are lost",
    "keep_prefix": "power loss: the newest unsynced writes are lost",
    "keep_sectors": "power loss: any sectors of the unsynced writes remain",
    "torn": "power loss while a sector is written: it then holds garbage",
    "zeros": "power loss: files keep their new size, with zeros in place of unsynced data",
    "names_kept": "power loss: file names are up to date, unsynced data is lost",
    "keep_all": "power loss right after everything reached the disk",
    "blackout": "all hosts lose power at once",
    "pause": "a process is stopped (SIGSTOP); its disk and guard continue",
    "slow": "a process takes 10 to 100 times as long for everything",
    "suspend": "a host is suspended, with disk and guard; its clock continues",
    "clean_stop": "a node is stopped as by `zraft cluster stop`, and started again",
    "kill_guard": "the guard of a node is killed",
    "wipe": "a node loses its data directory and is admitted again",
}
DISK_FAULTS: Final = {
    "write_error": "a write fails with EIO",
    "short_write": "a write fails after a part of its data",
    "sync_error": "a sync fails once; after that the kernel treats the pages as clean",
    "read_error": "a read fails during recovery",
    "full": "the disk is full for a while: no file can grow",
    "read_only": "the file system is read-only for a while",
    "bit_rot": "a bit flips on the disk of a stopped node",
    "stall": "a sync does not return for a while",
    "slow_disk": "each sync takes up to a second for a while",
}
CLOCK_FAULTS: Final = {
    "clock_rate": "the clock of a node runs fast or slow",
    "wall_jump": "wall time jumps, by a second up to ten years",
}
COMMAND_FAULTS: Final = {
    "transfer": "leadership is transferred on request",
    "verify": "the states of all nodes are compared on request",
    "member_add": "a node is added",
    "member_replace": "a node replaces another",
    "member_demote": "a voter becomes a learner",
    "member_promote": "a learner becomes a voter",
    "member_remove": "a node is removed",
    "member_remove_leader": "the leader is removed",
    "member_several": "several membership changes at once",
}
NOTICE_FAULTS: Final = {
    "forged_notice": "all nodes receive a notice with a wrong secret, which claims that a script lease has ended",
    "old_notice": "a notice is sent again, at any later time",
}
COPY_FAULTS: Final = {
    "clone": "a clone of a node runs at another address; now and then one of the two is away, and the member moves",
    "rolled_back": "the disk of a follower is rolled back; its leader lasts until it has told the follower",
}
SERVICE_FAULTS: Final = {
    "check_fails": "the nodes have a health check, and it fails on one host",
    "role_script_fails": "the nodes have a leader_changed hook; it, the follower hook or both fail on one host",
    "drain": "a member is drained, or its drain ends",
    "job_stop": "the job is stopped, or started again",
}
"""Some of these outlast the other faults, so that the job must avoid such a node."""
LASTING_FAULTS: Final = {
    "all_disks_slow": "each sync on every node takes up to 2.5 election timeouts",
    "all_starved": "every process waits for the CPU after each turn, for up to half an election timeout",
}
"""Once begun, these last until the cluster has shown progress in spite of them."""
FAULTS: Final = (
    MESSAGE_FAULTS
    | LINK_FAULTS
    | PROCESS_FAULTS
    | DISK_FAULTS
    | CLOCK_FAULTS
    | COMMAND_FAULTS
    | NOTICE_FAULTS
    | ADDRESS_FAULTS
    | COPY_FAULTS
    | SERVICE_FAULTS
    | LASTING_FAULTS
)
CAPACITY_FAULTS: Final = {
    "drop_newest": "a link holds a few messages and refuses more, like a socket at its high-water mark",
    "drop_oldest": "a link holds a few messages and drops the oldest for a new one",
}
CLIENT_FAULTS: Final = {
    "client_crash": "a client crashes while it waits, and a new one replaces it",
    "client_gives_up": "a client stops waiting for an answer, and sends other requests in the same session",
    "client_idle": "a client sends nothing until its session has expired",
    "client_disconnected": "the connection of a client breaks while it waits for an answer",
}
"""Rates are probabilities per request."""
HOOK_FAULTS: Final = {
    "hook_fails": "a script ends with an exit code other than 0, or exceeds its time limit",
    "guard_late": "the guard misses a deadline, by as much as the configuration allows",
}
"""Rates are probabilities per hook run, and per deadline."""
DISASTER_FAULTS: Final = {
    "recover": "all hosts fail, one or two are recovered, and the others return with their old data",
    "recover_by_mistake": "a node is recovered while the majority goes on",
}
"""These lose acknowledged writes, so they happen in a second cluster; see `disasters`. Their rates mean nothing."""
FOUNDING_FAULTS: Final = {
    "wipe_majority": "a majority loses its data directories, while the others are up, down or partitioned",
}
"""This too happens in a cluster of its own, and has no rate; see `wipes`."""
JOB_FAULTS: Final = {
    "bad_deployment": "the user's job crashes, hangs, or lacks its address or its program, on one host or on all",
    "operator_commands": "pauses, restarts of the script, drains, removals and other time limits, during partitions",
    "long_stops": "the job has a stop grace far above the handover time, and faults and commands meet its stops",
    "power_off": "a pair of oneshot hooks has a power-off hook; hosts freeze or fail, and so do stops and switches",
    "job_reload": "nodes take other jobs in place, with longer or shorter leases, or call such a change off",
    "failed_stop": "a follower hook fails as its node stops, and the other nodes restart, or were down then",
}
"""Each of these too happens in a cluster of its own, and has no rate; see `jobs`, `power_off` and `reloads`."""
KINDS: Final = FAULTS | CAPACITY_FAULTS | CLIENT_FAULTS | HOOK_FAULTS | DISASTER_FAULTS | FOUNDING_FAULTS | JOB_FAULTS
"""Every kind of fault, with its description."""
POWER_FAULTS: Final = ("lose_all", "keep_prefix", "keep_sectors", "torn", "zeros", "names_kept", "keep_all")
GRACE_MS = 50
"""The usual value of `Plan.grace_ms`."""
LONG_GRACE_MS = 900
"""The other value of `Plan.grace_ms`. Only this one leaves time to retry a cleanup."""


class Plan(msgspec.Struct, frozen=True):
    """Everything that a simulation depends on. Times in milliseconds, sizes in bytes."""

    seed: int
    """Seeds all randomness of the run."""
    nodes: int
    """Voters at the start: n1, n2, …"""
    spare: int
    """Further nodes, which can be added."""
    faults: dict[str, float]
    """The kinds of faults that happen, each with its *rate*.

    Depending on the kind, the rate is a probability, the capacity of a link, or the mean time between two faults.
    """
    events: int
    """Maximum number of events in the safety phase."""
    safety_ms: float
    """Maximum length of the safety phase."""
    election_lower_ms: float
    election_upper_ms: float
    heartbeat_ms: float
    delay_min_ms: float
    delay_mean_ms: float
    """Mean delay of a message, on top of `delay_min_ms`."""
    sync_ms: float
    """Mean time of a write to the disk."""
    immediate_writes: float
    """Probability that a write is durable before its `submit` returns."""
    turn_ms: float
    """Time that one turn of the event loop takes."""
    disk_stall_ms: int
    segment_bytes: int
    append_bytes_max: int
    apply_bytes_max: int
    inflight_max: int
    uncommitted_bytes_max: int
    priorities: tuple[int, ...]
    """One per node, spare nodes included."""
    clock_drift: float
    """Maximum difference of a clock's rate from 1, with the fault `clock_rate`."""
    digest_entries: int
    """The replicated states of nodes are compared every this many entries."""
    snapshot_bytes: int
    """Minimum growth of the log before the next snapshot."""
    piece_bytes: int
    """Size of the pieces in which a snapshot is sent."""
    session_ttl_ms: int
    clients: int
    keys: int
    client_think_ms: float
    """Mean time between two requests of a client."""
    client_timeout_ms: float
    """Time after which a client sends a request again."""
    leader_mode: str | None = "any"
    """Mode of the leader hook; a `hooks.programs.Mode`, or None if the configuration gives none."""
    yield_timeouts: float = 1.0
    """The job is ended after this many election timeouts without a quorum."""
    machine: str = ""
    """``pkg.mod:Class`` of a user's state machine to test; empty for none."""
    pause_share: float = 0.0
    """Probability that the budget of a turn is spent, at each point where work can pause."""
    pause_ms: float = 1.0
    """Mean time of a turn whose budget was spent."""
    has_joined_hosts: bool = False
    """Whether the log has the addresses of all nodes, as after ``zraft join``.

    Otherwise each node lists the first voters.
    """
    grace_ms: int = GRACE_MS
    """Time between SIGTERM and SIGKILL for a hook."""
    is_check_required: bool = False
    check_timeouts: float = 1.0
    """The interval and the time limit of the health check, in election timeouts."""
    check_rise: int = 1
    check_fall: int = 1
    check_start_period_ms: int = 0
    stop_grace_ms: int = 0
    """Replaces `grace_ms` at a planned stop of the job; 0 for none. Only further clusters have one."""
    follower_retries: bool = False
    """Whether the follower hook has ``on_failure: retry`` instead of the default."""
    founding_wait_ms: int = 0
    """See `raft.state.Settings.founding_wait_ms`. Only the cluster of `wipes` waits."""

    @property
    def follower_blocks(self) -> bool:
        """Whether the next leader waits for a successful follower hook.

        A report of that success counts only if no other process has the holder's name, so plans with clones opt out.
        """
        return not self.follower_retries and "clone" not in self.faults

    @property
    def has_check(self) -> bool:
        """Whether the nodes have a health check."""
        return "check_fails" in self.faults


def draw(seed: int, *, nodes: int | None = None, faults: Iterable[str] | None = None, machine: str = "") -> Plan:
    """Draw the plan of a seed.

    `nodes` is the number of initial voters; None draws it. `faults` limits the kinds that may be drawn; None allows
    all. `machine` is ``pkg.mod:Class`` of a user's state machine to test.

    Raises
    ------
    ConfigError
        A kind of fault does not exist.
    """
    allowed = _allowed(faults)
    seeded = SeededRandom(seed)
    random = seeded.of("plan")
    service_random = seeded.of("plan/service")
    election_lower_ms = log_uniform(random, 100, 1_000)
    election_upper_ms = election_lower_ms * log_uniform(random, 1.1, 6)
    drawn_nodes = random.choice((1, 2, 3, 3, 3, 3, 3, 3, 4, 5, 5, 7))
    clients = random.choice((1, 2, 3, 5, 8, 13, 20))
    count = nodes or drawn_nodes
    spare = random.choice((0, 1, 1, 2))
    return Plan(
        seed=seed,
        nodes=count,
        spare=spare,
        faults=_faults(seeded, allowed, election_upper_ms),
        events=int(log_uniform(random, 8_000, 32_000)),
        safety_ms=300_000.0,
        election_lower_ms=election_lower_ms,
        election_upper_ms=election_upper_ms,
        heartbeat_ms=election_lower_ms / random.uniform(3, 10),
        delay_min_ms=random.uniform(0, election_lower_ms / 50),
        delay_mean_ms=log_uniform(random, 0.2, election_lower_ms / 30),
        sync_ms=log_uniform(random, 0.1, election_lower_ms / 30),
        immediate_writes=random.choice((0.0, 0.5, 0.95)),
        turn_ms=log_uniform(random, 0.01, 0.5),
        disk_stall_ms=int(election_upper_ms * random.choice((0.5, 1, 3))),
        segment_bytes=int(log_uniform(random, 256, 256 << 10)),
        append_bytes_max=random.choice((1, 200, 256 << 10, 256 << 10)),
        apply_bytes_max=random.choice((1, 200, 256 << 10, 256 << 10)),
        inflight_max=random.choice((1, 2, 64, 64)),
        uncommitted_bytes_max=random.choice((2_000, 64 << 20, 64 << 20)),
        priorities=_priorities(seeded, count + spare),
        clock_drift=random.choice((0.001, 0.05, 0.2)),
        digest_entries=random.choice((20, 50, 100)),
        snapshot_bytes=int(log_uniform(random, 300, 64 << 10)),
        piece_bytes=int(log_uniform(random, 50, 16 << 10)),
        session_ttl_ms=int(election_upper_ms * log_uniform(random, 5, 500)),
        clients=clients,
        keys=random.choice((1, 2, 3, 5, 10, 20)),
        client_think_ms=clients * election_upper_ms * log_uniform(random, 0.03, 1),
        client_timeout_ms=election_upper_ms * random.uniform(0.5, 4),
        leader_mode=random.choice((service_random.choice(("any", None, None)), "oneshot", "service")),
        yield_timeouts=random.choice((0.5, 1, 1, 3)),
        machine=machine,
        pause_share=random.choice((0.0, 0.01, 0.05, 0.2)),
        pause_ms=log_uniform(random, 0.1, election_lower_ms / 30),
        has_joined_hosts=chance(random, 0.5),
        grace_ms=LONG_GRACE_MS if chance(service_random, 0.25) else GRACE_MS,
        is_check_required=chance(service_random, 0.5),
        check_timeouts=log_uniform(service_random, 0.3, 2),
        check_rise=service_random.choice((1, 2)),
        check_fall=service_random.choice((1, 2, 3)),
        check_start_period_ms=int(election_upper_ms * service_random.choice((0, 0, 3))),
        follower_retries=chance(service_random, 0.2),
    )


def _allowed(faults: Iterable[str] | None) -> list[str]:
    allowed = list(KINDS) if faults is None else list(faults)
    unknown = [kind for kind in allowed if kind not in KINDS]
    if unknown:
        raise ConfigError(f"no such fault: {', '.join(unknown)}; there are {', '.join(KINDS)}")
    return allowed


def _priorities(seeded: SeededRandom, count: int) -> tuple[int, ...]:
    """Draw the priority of each node; all are 1 in most plans. That of n1 is always 1, so that a node can lead."""
    uneven = chance(seeded.of("plan/priorities"), 0.25)
    others = (seeded.of(f"plan/n{number}").choice((0, 1, 1, 2)) for number in range(2, count + 1))
    return (1, *(drawn if uneven else 1 for drawn in others))


def _faults(seeded: SeededRandom, allowed: list[str], upper_ms: float) -> dict[str, float]:
    """Draw the kinds of faults and their rates.

    Each kind has its own random generator, so the rate of one does not depend on which others are allowed.
    """
    found = {}
    # One factor for the whole plan makes its timed faults rarer or more frequent.
    interval_factor = log_uniform(seeded.of("plan/calm"), 0.7, 4)
    for kind in KINDS:
        random = seeded.of(f"plan/{kind}")
        is_drawn = chance(random, 0.15 if kind in LASTING_FAULTS else 0.5)  # Little else happens in a slow cluster.
        if kind in MESSAGE_FAULTS:
            rate_max = {"loss": 0.2, "duplicate": 0.3}.get(kind, 0.05)
            rate = log_uniform(random, 0.001, rate_max)
        elif kind in CAPACITY_FAULTS:
            rate = float(int(log_uniform(random, 2, 2_000)))
        elif kind in HOOK_FAULTS:
            rate = log_uniform(random, 0.01, 0.5)
        elif kind in CLIENT_FAULTS:
            rate = log_uniform(random, 0.002, 0.3 if kind in ("client_gives_up", "client_disconnected") else 0.05)
        elif kind in SERVICE_FAULTS:
            rate = upper_ms * log_uniform(random, 2, 20)
        else:
            # These are often impossible when their time comes, so they are tried more often.
            frequency_factor = 3 if kind in (*COMMAND_FAULTS, *COPY_FAULTS, "wipe", "bit_rot") else 1
            rate = upper_ms * interval_factor * log_uniform(random, 5, 50) / frequency_factor
        if is_drawn and kind in allowed:
            found[kind] = rate
    return found


NO_FAULTS = "none"


class Recipe(msgspec.Struct, frozen=True):
    """A seed and the changes to its plan: the options of ``zraft simulate --replay``. None keeps the drawn value."""

    seed: int
    nodes: int | None = None
    faults: tuple[str, ...] | None = None
    """Kinds that may happen, if the seed has drawn them."""
    clients: int | None = None
    events: int | None = None
    """Number of events after which the faults end."""
    machine: str = ""

    def plan(self) -> Plan:
        """Draw the plan.

        Raises
        ------
        ConfigError
            A kind of fault does not exist.
        """
        drawn = draw(self.seed, nodes=self.nodes, faults=self.faults, machine=self.machine)
        changes = {name: value for name in ("clients", "events") if (value := getattr(self, name)) is not None}
        return msgspec.structs.replace(drawn, **changes)

    @property
    def line(self) -> str:
        """The command that runs this simulation again."""
        words = ["zraft", "simulate", "--replay", str(self.seed)]
        for name in ("nodes", "clients", "events"):
            if (value := getattr(self, name)) is not None:
                words += [f"--{name}", str(value)]
        if self.faults is not None:
            words += ["--faults", ",".join(self.faults) or NO_FAULTS]
        if self.machine:
            words += ["--machine", self.machine]
        return shlex.join(words)


KILL_MARGIN_MS = 20
"""The guard may be late by so much."""
CLEANUP_MS = 500
"""Timeout of the follower hook, which cleans up after the leader hook, and of `leader_changed`."""


def check_settings(node: NodeId, plan: Plan) -> CheckSettings:
    """Return the settings of a node's health check."""
    interval_ms = int(plan.election_upper_ms * plan.check_timeouts)
    return CheckSettings(
        argv=("/check",),
        node=node,
        cluster="simulated",
        base_env={},
        cwd="/",
        interval_ms=interval_ms,
        timeout_ms=interval_ms,
        rise=plan.check_rise,
        fall=plan.check_fall,
        is_required=plan.is_check_required,
        start_period_ms=plan.check_start_period_ms,
    )


def hook_settings(node: NodeId, plan: Plan) -> HookSettings:
    """Return the hook settings of a node. Its bound on clock drift is that of the plan."""
    leader = Program(("/leader",), mode=Mode(plan.leader_mode or Mode.ANY), is_mode_given=plan.leader_mode is not None)
    on_failure = OnFailure.BLOCK if plan.follower_blocks else OnFailure.RETRY
    programs = {"leader": leader, "follower": Program(("/follower",), timeout_ms=CLEANUP_MS, on_failure=on_failure)}
    if "role_script_fails" in plan.faults:
        programs["leader_changed"] = Program(("/leader_changed",), timeout_ms=CLEANUP_MS)
    return HookSettings(
        node=node,
        cluster="simulated",
        programs=programs,
        grace_ms=plan.grace_ms,
        stop_grace_ms=plan.stop_grace_ms,
        base_env={},
        config_path="",
        endpoints={},
        yield_after_ms=int(plan.election_upper_ms * plan.yield_timeouts),
        kill_margin_ms=KILL_MARGIN_MS,
        clock_drift_max=plan.clock_drift if "clock_rate" in plan.faults else 0.0,
    )
