"""Passes the requests of clients to the replica, and answers those that concern the process itself."""

from collections.abc import Callable, Collection
from functools import partial
from math import inf

import msgspec

from zraft.config.plain_text import why_not_at
from zraft.discovery.twins import Process
from zraft.hooks.running.guard_process import GuardProcess
from zraft.job.script_env import env_files
from zraft.machines.keys import rights
from zraft.node import job_restart
from zraft.node.background_reads import READ_MS_MAX, BackgroundReads
from zraft.node.cleanup_look import CleanupLook
from zraft.node.growth import check_growth
from zraft.node.hooks import Scripts
from zraft.node.job_reload import JobReloads, NewJob, read_job
from zraft.node.job_restart import Release
from zraft.node.network.admission import Admission
from zraft.node.network.connections import Connections
from zraft.node.network.joins import Joins
from zraft.node.release_link import WAIT_MS_MAX, ReleaseLink
from zraft.node.reporting import log_sinks
from zraft.node.reporting.counters import drops, to_peers
from zraft.node.reporting.event_file import EventFile
from zraft.replica.budget import by_clock
from zraft.replica.environment import Clock
from zraft.replica.requests.access import sees_values
from zraft.storage.wal import Storage
from zraft.wire.counters import Counters
from zraft.wire.poller import Source
from zraft.wire.requests import (
    CountersRequest,
    DrainRequest,
    Hello,
    HooksRestart,
    JobReload,
    JoinRequest,
    LinkFaults,
    MembershipChange,
    Outcome,
    PastEvents,
    QuorumEnds,
    Reply,
    StatusRequest,
    TransferRequest,
)


class ClientRequests:
    """Serves the client socket."""

    def __init__(
        self,
        connections: Connections,
        scripts: Scripts,
        guard: GuardProcess,
        *,
        storage: Storage,
        event_file: EventFile,
        clock: Clock,
    ) -> None:
        self._job = scripts.job
        self._connections = connections
        self._scripts = scripts
        self._storage = storage
        self._event_file = event_file
        self._clock = clock
        self._replica = scripts.replica
        self._transport = connections.transport
        self._budget = by_clock(clock.now_ms)
        self._admission = Admission(self._replica.pending.access, self._transport, clock.now_ms)
        self.reads = BackgroundReads()
        self._look = CleanupLook(scripts, self.reads, clock)
        self.reloads = JobReloads(scripts, guard, on_change=self._offer_rereading)
        self.release_link = ReleaseLink()
        self._offer_rereading()

    def serve(self, ready: Collection[Source], count_max: int) -> None:
        """Take the requests that have arrived, and send the answers that other threads have found."""
        if self._transport.clients in ready:
            self._receive(count_max)
        if self.release_link.deadline < inf:
            for client, asked in self.release_link.finished(self._clock.now_ms()):
                self._transport.reply(client, self._status_with_settings(asked))
        if self.reads.deadline < inf or self.reads in ready:
            self.reads.finish(self._clock.now_ms())
        if self._event_file in ready:
            for client, reply in self._event_file.answers():
                self._transport.reply(client, reply)

    def _receive(self, count_max: int) -> None:  # noqa: PLR0912 - a case for each kind of request
        """Route each request. `key` is the client's key; None for a client that needs none."""
        for client, request, batch, key in self._admission.requests(count_max, self._budget()):
            if isinstance(request, StatusRequest) and request.settings:
                log_sinks.check()  # Commands such as zraft status ask in this way. The supervisor's polls do not.
            match request:
                case PastEvents():
                    self._event_file.ask(client, request, with_values=sees_values(key))
                case JoinRequest():
                    self._grow(client, request.id, partial(self._join, client, request))
                case MembershipChange() if request.add:
                    self._add(client, request, partial(self._replica.request, client, request, batch, key))
                case TransferRequest() | DrainRequest(is_drained=True) | MembershipChange():
                    self._look.before(partial(self._replica.request, client, request, batch, key))
                case LinkFaults():
                    self._transport.reply(client, self._connections.faulty_links.apply(request))
                case HooksRestart():
                    self._look.before(partial(self._read_release, partial(self._restart_script, client, request)))
                case JobReload():
                    self._look.before(partial(self._reload, client, request))
                case QuorumEnds():
                    self._replica.placement.expect_quorum_loss()
                    self._transport.reply(client, Reply(request.id, Outcome.DONE))
                case CountersRequest():
                    self._transport.reply(client, Reply(request.id, Outcome.DONE, self._counters()))
                case StatusRequest(settings=True) if key is None or not rights.SETTINGS.refusal(key):
                    self._look.before(partial(self._tell_settings, client, request), WAIT_MS_MAX)
                # A replica that the DNS name does not lead to names itself in this way.
                case Hello(unlisted=(node, boot_id)) if key is None and self._connections.name_watch is not None:
                    self._connections.name_watch.heard(Process(node, boot_id), self._clock.now_ms())
                    self._replica.request(client, request, batch, key)
                case _:
                    self._replica.request(client, request, batch, key)

    def _add(self, client: bytes, request: MembershipChange, add: Callable[[], None]) -> None:
        """Call `add` as `_grow` does, unless this node may not send its log to the new members in plain text."""
        if why := why_not_at(self._job.config, [each.endpoints for each in request.add]):
            self._transport.reply(client, Reply(request.id, Outcome.INVALID, message=why))
        else:
            self._grow(client, request.id, add)

    def _grow(self, client: bytes, request_id: int, add: Callable[[], None]) -> None:
        """Call `add`, unless this node is the only voter, and its configuration is unfit for a larger cluster."""
        raft = self._replica.raft

        def decide(refusal: str) -> None:
            if refusal:
                self._transport.reply(client, Reply(request_id, Outcome.INVALID, message=refusal))
            else:
                add()

        if raft.memberships.current.voters == (raft.id,):
            check_growth(self._job.config, raft.id, self.reads, decide, self._clock.now_ms())
        else:
            add()

    def _join(self, client: bytes, request: JoinRequest) -> None:
        joins = Joins(self._job.config, self._replica.raft, self._connections.peers.addresses)
        self._transport.reply(client, joins.answer(request, self._clock.now_ms()))

    def _reload(self, client: bytes, request: JobReload) -> None:
        """Read the node's file, and answer as `JobReload` says, or why its job is refused."""

        def accept(new: NewJob) -> None:
            if why := self.reloads.refusal(new):
                refuse(why)
            else:
                result = self.reloads.effect(new) if request.is_trial else self.reloads.accept(new)
                self._transport.reply(client, Reply(request.id, Outcome.DONE, result))

        def refuse(why: str) -> None:
            self._transport.reply(client, Reply(request.id, Outcome.INVALID, message=why))

        scheduler = self._scripts.scheduler
        read = partial(
            read_job, self._job.config, scheduler.settings, request.checksum, scheduler.cleanups.pending.links
        )
        self.reads.begin(read, accept, refuse, self._clock.now_ms())

    def _read_release(self, then: Callable[[Release], None], limit_ms: int = READ_MS_MAX) -> None:
        """Read the files of the job in effect, and pass the result to `then`."""
        config = self._job.config

        def use(release: Release) -> None:
            then(release if self._job.config is config else Release("the job has changed meanwhile; try again"))

        read = partial(job_restart.read_release, config)
        self.reads.begin(read, use, lambda why: then(Release(why)), self._clock.now_ms(), limit_ms)

    @property
    def _releases(self) -> job_restart.Releases:
        scripts = self._scripts
        return job_restart.Releases(self._replica.placement, scripts.scheduler, self._job.checks, self._update_report)

    def _restart_script(self, client: bytes, request: HooksRestart, release: Release) -> None:
        self._transport.reply(client, self._releases.answer(request, release))

    def _offer_rereading(self) -> None:
        """Let the scheduler have each `env_file` read again, before the run that follows a failed one."""
        reread = partial(self._read_release, self._releases.start_run, job_restart.REREAD_MS_MAX)
        self._scripts.scheduler.rereading.begin = reread if env_files(self._job.config) else None

    def _update_report(self, release: Release) -> None:
        """Put the checksums of a release's `env_file`s into the settings that this node reports."""
        self._job.report = job_restart.with_current_files(self._job.report, release)

    def _tell_settings(self, client: bytes, request: StatusRequest) -> None:
        """Answer with the settings. They name the release of the job, so `hold` waits until a thread has read that."""
        has_job = self._scripts.scheduler.settings.has_job
        if not (has_job and self.release_link.hold(self._job.config, client, request, self._clock.now_ms())):
            self._transport.reply(client, self._status_with_settings(request))

    def _status_with_settings(self, request: StatusRequest) -> Reply:
        """Return the status with this node's settings, and with details about its job."""
        replica = self._replica
        scheduler = self._scripts.scheduler
        run = scheduler.leader_hook.last
        report = msgspec.structs.replace(
            self._job.report,
            script_pid=run.pid,
            script_lines=run.last_lines,
            release=self.release_link.name if scheduler.settings.has_job else None,
            pending_at_start=msgspec.to_builtins(scheduler.settings.pending),
        )
        status = msgspec.to_builtins(replica.status(request.log, request.until, with_values=True, with_private=True))
        return Reply(request.id, Outcome.DONE, status | {"settings": msgspec.to_builtins(report)}, replica.raft.leader)

    def _counters(self) -> Counters:
        """Return what this node has counted, and the sizes that it knows without asking the disk, which may hang."""
        unsent = self._transport.dropped
        return self._connections.counters.view(
            unsent=to_peers(unsent),
            dropped=drops(self._connections.rejected.counts, unsent, self._connections.counters.peers.faults),
            log_bytes=(len(self._storage.segments) + 1) * self._job.config.storage.segment_bytes,
            snapshot_bytes=sum(snapshot.size for snapshot in list(self._storage.snapshots.kept)),
            client_connections=self._transport.client_connections,
        )
