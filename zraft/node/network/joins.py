"""Answers `JoinRequest`: the leader adds the newcomer as a learner, and then gives it the secret.

Nothing waits here, and nothing is remembered. The request is refused until the learner is committed, and the newcomer
repeats it. So its token is checked at the moment at which the secret is sent, and the secret never passes the replica
or the log.

A learner whose data directory is not registered has never answered the leader. So a request with the endpoints of such
a learner counts as a repetition of the request that added it.
"""

import msgspec
from loguru import logger

from zraft.config import Config
from zraft.config.effective import shared_sections
from zraft.config.endpoints import is_canonical, is_private
from zraft.config.job.definition import Job
from zraft.config.secret import read_secret
from zraft.config.validation import is_name
from zraft.errors import ConfigError
from zraft.job.bundled import is_default
from zraft.raft.core import Raft
from zraft.raft.membership import Change, NotYet, Refused
from zraft.raft.types import Endpoints, NodeId
from zraft.replica.membership.addresses import Addresses
from zraft.wire.requests import JoinRequest, Outcome, Reply, Welcome


class Joins:
    """Adds nodes that present a join token as learners, and gives them the cluster secret."""

    def __init__(self, config: Config, raft: Raft, addresses: Addresses) -> None:
        self._config = config
        self._raft = raft
        self._addresses = addresses

    def answer(self, request: JoinRequest, now: float) -> Reply:
        """Take the next step of a join, and return the reply."""
        try:
            welcome = self._welcome(self._admit(request, now))
        except NotYet as refused:
            return Reply(request.id, Outcome.REFUSED, None, self._raft.leader_hint, str(refused))
        except Refused as refused:
            return Reply(request.id, Outcome.INVALID, None, self._raft.leader_hint, str(refused))
        logger.info("gave the secret to {}, which joins at {}", welcome.node, request.endpoints.peer)
        return Reply(request.id, Outcome.DONE, welcome, self._raft.leader)

    def _admit(self, request: JoinRequest, now: float) -> NodeId:
        """Add the newcomer as a learner, and return its name; raise `NotYet` until that is committed."""
        raft = self._raft
        if not raft.is_established:
            raise NotYet("does not lead")
        if self._config.discovery.dns is not None:
            raise Refused(
                f"this cluster is found by the name {self._config.discovery.dns}; start more replicas instead"
            )
        self._secret()  # Refuse before a learner is added, if there is no secret to give it.
        members = self._addresses.of(raft.memberships.current)
        _check(request, members)
        node = self._added_earlier(request, members)
        if node is None:
            node = self._free_name(request)
            manual = self._config.membership.promote == "manual"
            raft.change_membership(Change(add={node: request.endpoints}, manual=manual), now)
        if raft.memberships.changed_at > raft.log.commit_index:
            raise NotYet(f"waits for a majority to store that {node} joins")
        return node

    def _added_earlier(self, request: JoinRequest, members: dict[NodeId, Endpoints]) -> NodeId | None:
        """Return the learner that an earlier request has added; raise `Refused` if another member has an endpoint."""
        current = self._raft.memberships.current
        wanted = {*msgspec.structs.astuple(request.endpoints)}
        for node, at in members.items():
            is_new = node in current.learners and node not in current.disk_ids and node not in current.outgoing
            # With several names in the request, the user has chosen none. Then the endpoints alone identify the node.
            if is_new and at == request.endpoints and (node in request.names or len(request.names) > 1):
                return node
            # Raise for the first endpoint that both have, if there is one.
            for endpoint in sorted(wanted & {*msgspec.structs.astuple(at)}):
                raise Refused(
                    f"{endpoint} is an address of the member {node}; choose other ports with --listen, or if {node} is"
                    f" gone for good, first run on another host: zraft member remove {node}"
                )
        return None

    def _free_name(self, request: JoinRequest) -> NodeId:
        """Return the first name in the request that no member has; raise `Refused` if there is none."""
        members = self._raft.memberships.current.members
        for name in request.names:
            if name not in members:
                return name
        raise Refused(
            f"there is a member {request.names[0]} already; choose another name with --id, or if that node is gone for"
            f" good, first run on another host: zraft member remove {request.names[0]}"
        )

    def _secret(self) -> tuple[str, ...]:
        """Return the secret keys of the cluster; raise `Refused` if there are none, or they cannot be read."""
        if self._config.security.secret_file is None:
            raise Refused("this cluster is not encrypted, so it has no tokens; add nodes with zraft member add")
        try:
            return tuple(pair.secret for pair in read_secret(self._config.security.secret_file))
        except ConfigError as error:
            raise Refused(f"the leader {self._raft.id} cannot read the secret: {error}") from error

    def _welcome(self, node: NodeId) -> Welcome:
        config = self._config
        job = Job.of(config.hooks)
        return Welcome(
            node=node,
            members=self._addresses.of(self._raft.memberships.current),
            settings=shared_sections(config),
            secret=self._secret(),
            has_job=job.leader is not None and not is_default(job.leader),
            floating_ips=job.ips if self._raft.settings.priority else None,
            has_service=job.has_service_behind_ips,
        )


def _check(request: JoinRequest, members: dict[NodeId, Endpoints]) -> None:
    """Raise `Refused` for invalid names and endpoints, and for a node that could not talk to the members."""
    endpoints = msgspec.structs.astuple(request.endpoints)
    if not all(map(is_name, request.names)):
        raise Refused("invalid node name; use 1 to 64 characters of A-Z a-z 0-9 . _ -")
    if len({*endpoints}) < len(endpoints) or not all(at.startswith("tcp://") and is_canonical(at) for at in endpoints):
        raise Refused("invalid endpoints; a node has three, each tcp://HOST:PORT")
    for node, at in members.items():
        if is_private(request.endpoints.peer) and not is_private(at.peer):
            raise Refused(
                f"{node} at {at.peer} could not reach {request.endpoints.peer}, a loopback address; give --listen an"
                " address of this host in the network of the cluster"
            )
        if is_private(at.peer) and not is_private(request.endpoints.peer):
            raise Refused(
                f"{node} listens at {at.peer}, which other hosts cannot reach; join on its host with a loopback"
                " address, or begin again with zraft init and an address in the network"
            )
