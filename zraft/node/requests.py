"""Passes the requests of clients to the replica, and answers those that concern the process itself."""

from collections.abc import Collection
from functools import partial
from math import inf

import msgspec

from zraft.config import Config
from zraft.config.effective import Report, settings_of
from zraft.discovery.twins import Process
from zraft.job.script_env import env_files
from zraft.machines.keys import rights
from zraft.node import job_restart
from zraft.node.hooks import Scripts
from zraft.node.network.admission import Admission
from zraft.node.network.connections import Connections
from zraft.node.network.joins import Joins
from zraft.node.release_link import ReleaseLink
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
    Hello,
    HooksRestart,
    JoinRequest,
    LinkFaults,
    Outcome,
    PastEvents,
    Reply,
    StatusRequest,
)


class ClientRequests:
    """Serves the client socket. `report` has the settings as loaded; None if a program has made the configuration."""

    def __init__(
        self,
        config: Config,
        connections: Connections,
        scripts: Scripts,
        *,
        storage: Storage,
        event_file: EventFile,
        clock: Clock,
        report: Report | None,
    ) -> None:
        self._config = config
        self._connections = connections
        self._scripts = scripts
        self._storage = storage
        self._event_file = event_file
        self._clock = clock
        self._report = report
        self._replica = scripts.replica
        self._transport = connections.transport
        self._budget = by_clock(clock.now_ms)
        self._admission = Admission(self._replica.pending.access, self._transport, clock.now_ms)
        self.restarts = job_restart.ReleaseChecks(config)
        self._releases = job_restart.Releases(
            self._replica.placement, scripts.scheduler, scripts.checks, self._update_report
        )
        if env_files(config):
            # The scheduler calls this before the run that follows a failed one.
            scripts.scheduler.rereading.begin = self._reread
        self._joins = Joins(config, self._replica.raft, connections.peers.addresses)
        self.release_link = ReleaseLink(config)

    def serve(self, ready: Collection[Source], count_max: int) -> None:
        """Take the requests that have arrived, and send the answers that other threads have found."""
        if self._transport.clients in ready:
            self._receive(count_max)
        if self.release_link.deadline < inf:
            for client, asked in self.release_link.finished(self._clock.now_ms()):
                self._transport.reply(client, self._status_with_settings(asked))
        if self.restarts.deadline < inf or self.restarts in ready:
            self.restarts.finish(self._clock.now_ms())
        if self._event_file in ready:
            for client, reply in self._event_file.answers():
                self._transport.reply(client, reply)

    def _receive(self, count_max: int) -> None:
        """Route each request. `key` is the client's key; None for a client that needs none."""
        for client, request, batch, key in self._admission.requests(count_max, self._budget()):
            match request:
                case PastEvents():
                    self._event_file.ask(client, request, with_values=sees_values(key))
                case JoinRequest():
                    self._transport.reply(client, self._joins.answer(request, self._clock.now_ms()))
                case LinkFaults():
                    self._transport.reply(client, self._connections.faulty_links.apply(request))
                case HooksRestart():
                    self.restarts.begin(partial(self._restart_script, client, request), self._clock.now_ms())
                case CountersRequest():
                    self._transport.reply(client, Reply(request.id, Outcome.DONE, self._counters()))
                case StatusRequest(settings=True) if key is None or not rights.SETTINGS.refusal(key):
                    has_job = self._scripts.scheduler.settings.has_script
                    # The reply names the release of the job. `hold` queues the request until a thread has read that.
                    if not (has_job and self.release_link.hold(client, request, self._clock.now_ms())):
                        self._transport.reply(client, self._status_with_settings(request))
                # A replica that the DNS name does not lead to names itself in this way.
                case Hello(unlisted=(node, boot_id)) if key is None and self._connections.name_watch is not None:
                    self._connections.name_watch.heard(Process(node, boot_id), self._clock.now_ms())
                    self._replica.request(client, request, batch, key)
                case _:
                    self._replica.request(client, request, batch, key)

    def _restart_script(self, client: bytes, request: HooksRestart, release: job_restart.Release) -> None:
        self._transport.reply(client, self._releases.answer(request, release))

    def _reread(self) -> None:
        """Read the job's files again, before the run that follows a failed one."""
        self.restarts.begin(self._releases.start_run, self._clock.now_ms(), job_restart.REREAD_MS_MAX)

    def _update_report(self, release: job_restart.Release) -> None:
        """Put the checksums of a release's `env_file`s into the settings that this node reports."""
        if self._report is not None:
            self._report = job_restart.with_current_files(self._report, release)

    def _status_with_settings(self, request: StatusRequest) -> Reply:
        """Return the status with this node's settings, and with details about its job."""
        replica = self._replica
        self._report = self._report or Report(
            "", settings_of(msgspec.structs.replace(self._config, path=""), self._connections.me.id)
        )
        run = self._scripts.scheduler.leader_hook.last
        report = msgspec.structs.replace(
            self._report,
            script_pid=run.pid,
            script_lines=run.last_lines,
            release=self.release_link.name,
            debts_at_start=msgspec.to_builtins(self._scripts.scheduler.settings.debts),
        )
        status = msgspec.to_builtins(replica.status(request.log, request.until, with_values=True, with_private=True))
        return Reply(request.id, Outcome.DONE, status | {"settings": msgspec.to_builtins(report)}, replica.raft.leader)

    def _counters(self) -> Counters:
        """Return what this node has counted, and the sizes that it knows without asking the disk, which may hang."""
        unsent = self._transport.dropped
        return self._connections.counters.view(
            unsent=to_peers(unsent),
            dropped=drops(self._connections.rejected.counts, unsent, self._connections.counters.peers.faults),
            log_bytes=(len(self._storage.segments) + 1) * self._config.storage.segment_bytes,
            snapshot_bytes=sum(snapshot.size for snapshot in list(self._storage.snapshots.kept)),
            client_connections=self._transport.client_connections,
        )
