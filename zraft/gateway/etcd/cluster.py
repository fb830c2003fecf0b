"""The service Cluster: lists the members. Clients replace their endpoints by the ``clientURLs`` of that list."""

import asyncio
from contextlib import suppress

from zraft.config.endpoints import host_of, is_loopback, url_for_others
from zraft.errors import Unavailable
from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.failures import Code, refusal, unimplemented
from zraft.gateway.etcd.member import LEADER_S, Member
from zraft.gateway.etcd.service import Call, Service
from zraft.gateway.users import Right

service = Service("etcdserverpb.Cluster")
service.lacks("MemberAdd", "cluster/member/add", "use zraft join, zraft cluster add or zraft member add")


@service.method("MemberList", "cluster/member/list", pb.MemberListRequest, Right.READ)
async def list_members(call: Call, request: pb.MemberListRequest) -> pb.MemberListResponse:
    """List the members, each with the URL of its gateway.

    URLs that the caller cannot reach are left out. The member for which this gateway answers gets this gateway's
    URL.
    """
    member = call.member
    found = await members(member, is_linearizable=request.linearizable)
    lacks_urls = any(not each.clientURLs for each in found if each.name != member.node)
    if lacks_urls:  # A node's own configuration may have its URL.
        statuses = await member.backend.statuses()
        for each in found:
            if not each.clientURLs and (status := statuses.get(each.name)) is not None and status.http:
                each.clientURLs.append(status.http)
    dialed_url = f"{member.settings.scheme}://{call.reached_at}"
    for each in found:
        urls = [url for url in each.clientURLs if _is_reachable(url, each, member, call.reached_at)]
        if each.name == member.node and member.backend.node is None:  # This gateway speaks for whichever node leads.
            urls.insert(0, member.settings.advertise or dialed_url)
        elif each.name == member.node:
            urls = [member.settings.advertise] if member.settings.advertise else urls or [dialed_url]
        each.clientURLs[:] = dict.fromkeys(urls)  # Without duplicates.
    return pb.MemberListResponse(header=member.header(0), members=found)


def _is_reachable(url: str, listed: pb.Member, member: Member, reached_at: str) -> bool:
    """Return whether the caller may reach the `listed` member at `url`.

    A URL on loopback works only if both are on the gateway's host.
    """
    if not is_loopback(host_of(url)):
        return True
    own_hosts = [host_of(node.peer) for node in member.backend.config.nodes if node.id == member.backend.node]
    is_on_this_host = all(url_for_others(url, peer) or host_of(peer) in own_hosts for peer in listed.peerURLs)
    return is_on_this_host and is_loopback(reached_at.rpartition(":")[0] or reached_at)


def _declare_change(name: str, instead: str) -> None:
    """Declare a method that changes a member. It only tells the client what to do `instead`."""

    @service.method(f"Member{name}", f"cluster/member/{name.lower()}", pb.MemberRequest, Right.READ)
    async def refuse(call: Call, request: pb.MemberRequest) -> None:
        if request.ID and request.ID not in [each.ID for each in await members(call.member)]:
            raise refusal(Code.NOT_FOUND, "member not found")
        raise unimplemented(instead)


_declare_change("Remove", "use zraft member remove")
_declare_change("Update", "use zraft member add --replaces, with a node at the new address")
_declare_change("Promote", "use zraft member promote")


async def members(member: Member, *, is_linearizable: bool = False) -> list[pb.Member]:
    """Return the members as the leader sees them.

    Without a leader, return the configured nodes, unless `is_linearizable`.
    """
    backend = member.backend
    membership = None
    if is_linearizable:
        membership = await backend.run(backend.client.members.list)
    else:
        with suppress(TimeoutError, Unavailable):
            async with asyncio.timeout(LEADER_S):
                membership = await backend.share("members", lambda: backend.run(backend.client.members.list))
    if membership is None:
        return [_member(member, node.id, node.peer, node.http) for node in backend.config.nodes]
    member.meet(membership.leader, membership.term)
    urls = {node.id: node.http for node in backend.config.nodes}
    return [
        _member(
            member,
            each.node,
            None if each.endpoints is None else each.endpoints.peer,
            each.http or urls.get(each.node),
            is_learner=each.role == "learner",
        )
        for each in membership.members
    ]


def _member(member: Member, node: str, peer: str | None, http: str | None, *, is_learner: bool = False) -> pb.Member:
    return pb.Member(
        ID=member.id_of(node),
        name=node,
        peerURLs=[peer] if peer else [],
        clientURLs=[http] if http else [],
        isLearner=is_learner,
    )
