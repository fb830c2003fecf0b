"""``zraft member``: shows and changes the members of the cluster.

These commands change the membership only. ``zraft cluster add`` and ``remove`` also start and stop the nodes, if the
cluster runs on this host.
"""

import os
import sys
from collections.abc import Mapping, Sequence
from typing import Annotated, Any

import msgspec
import typer
import zmq

from zraft import config as configuration
from zraft.admin.observe.roles import resolve_role, resolve_roles
from zraft.cli.common.options import AsJson, ConfigFile, JobTimeout, Timeout, Yes
from zraft.cli.common.removal import MemberCleanups, confirm, note_remaining_wait
from zraft.cli.common.streams import print_note
from zraft.cli.common.target import client_config, config_to_change, find_config, load_config
from zraft.cli.drain import set_drained
from zraft.cli.member_table import left_out, print_members
from zraft.client.client import Client
from zraft.client.members import absolute
from zraft.client.transport.status import ask_all, newest, other_node_at
from zraft.cluster import moving, resize
from zraft.cluster.launch import patience_s
from zraft.config import Config
from zraft.config.secret import keyring_of
from zraft.discovery.hostnames import hosts_of
from zraft.errors import ConfigError, InvalidRequest, Unavailable
from zraft.raft.types import Endpoints, NodeId, Role
from zraft.supervisor.control import listens
from zraft.text import ascii_json
from zraft.wire.requests import Member, Members, Status
lazy from zraft.discovery import members, resolver

app = typer.Typer(add_completion=False, no_args_is_help=True)

Name = Annotated[str, typer.Argument(metavar="NODE", show_default=False)]
Names = Annotated[list[str], typer.Argument(metavar="NODE...", show_default=False)]
Peer = Annotated[str | None, typer.Option(metavar="ENDPOINT", help="Its address for other nodes.")]
ForClients = Annotated[str | None, typer.Option("--client", metavar="ENDPOINT", help="Its address for clients.")]
ForMonitors = Annotated[str | None, typer.Option("--events", metavar="ENDPOINT", help="Its address for subscribers.")]
ForBrowsers = Annotated[str | None, typer.Option("--http", metavar="URL", help="The URL of its gateway, if any.")]
Manual = Annotated[
    bool | None,
    typer.Option(
        "--manual/--auto", help="Promote it by command, or when it has caught up; default: membership.promote."
    ),
]


@app.callback()
def _member() -> None:
    """Show and change the members of the cluster.

    Exit code 2: the change would lose the quorum.
    """


@app.command("list")
def list_members(config_file: ConfigFile = None, timeout: Timeout = 5.0, as_json: AsJson = False) -> None:
    """List the members, as the leader sees them.

    Without a leader, list what the other nodes know, and say that it is not confirmed.
    """
    config = find_config(config_file)
    try:
        with _client(config, timeout) as client:
            known = client.members.list()
    except Unavailable:
        unconfirmed = _members_without_leader(ask_all(config)[1])
        if unconfirmed is None:
            raise
        known = unconfirmed
        print_note("not confirmed: there is no leader; this is what the other nodes know")
    else:
        ask_all(config)  # Asking all nodes reveals a split brain, two leaders unknown to each other; `main` then warns.
    if as_json:
        show(known, as_json=True)
        return
    omitted = left_out(known) if sys.stdout.isatty() else []
    print_members(known, omitted)
    if hidden := [each for each in omitted if each != "NOTE"]:
        print_note(f"no room for {' and '.join(hidden)}; widen the terminal, or add --json")


def _members_without_leader(answers: Mapping[NodeId, Status | None]) -> Members | None:
    """Return the members that the most advanced node knows; None if no node answers."""
    known = {name: answer for name, answer in answers.items() if answer is not None}
    # `newest` returns a list with the members that the most advanced node reports, or an empty list.
    members = next(iter(newest(known.values())), None)
    if members is None:
        return None
    last_index = max(answer.last_index for answer in known.values())
    listed = [
        Member(
            node=name,
            role="learner" if name in known and known[name].role == Role.LEARNER else "voter",
            leader=False,
            drained=name in max(known.values(), key=lambda each: each.last_applied).drained,
            promote=None,
            replaces=None,
            match_index=known[name].last_index if name in known else 0,
            answers=name in known,
            lost_data=False,
            endpoints=endpoints,
            host=hosts_of(known.values()).get(name),
        )
        for name, endpoints in members.items()
    ]
    term = max(answer.term for answer in known.values())
    return Members("", term, last_index, False, tuple(listed))  # No leader, and no change in progress.


@app.command()
def add(
    node: Name,
    *,
    peer: Peer = None,
    for_clients: ForClients = None,
    for_monitors: ForMonitors = None,
    http: ForBrowsers = None,
    manual: Manual = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Add a running node to the cluster.

    Start the node first: zraft node run --join. It joins as a learner, without a vote. The leader promotes it to a
    voter when it has caught up.

    Its addresses are taken from the configuration if it lists the node. A node that is found by a name needs none.
    """
    config = find_config(config_file)
    endpoints = endpoints_of(config, node, peer, for_clients, for_monitors)
    _check_address(config, node, endpoints)
    with _client(config, timeout) as client:
        known = client.members.add(
            node, endpoints, manual=_is_manual(config, manual), http=http or _listed_url(config, node)
        )
    show(known, as_json=as_json)


@app.command()
def drain(node: Name, config_file: ConfigFile = None, timeout: JobTimeout = None, as_json: AsJson = False) -> None:
    """Move the job off a member, and keep it off.

    The member still votes. The drain lasts until zraft member undrain, also across restarts. The command waits until
    the job is ready on another node. If it is still starting at the timeout, a note says so.

    Exit code 2: no other node could run the job. Exit code 1: the member is drained, but the new run has failed,
    or the job has not moved in time.
    """
    config = config_to_change(config_file)
    show(set_drained(config, resolve_role(config, node), timeout, is_drained=True), as_json=as_json)


@app.command()
def undrain(node: Name, config_file: ConfigFile = None, timeout: Timeout = 5.0, as_json: AsJson = False) -> None:
    """Let a drained member run the job again."""
    config = find_config(config_file)
    name = resolve_role(config, node)
    members = set_drained(config, name, timeout, is_drained=False)
    show(members, as_json=as_json)
    # The user has given a role, which may have meant another node than the drained one.
    if name != node and (drained := [each.node for each in members.members if each.drained]):
        print_note(f"{node} was {name}; still drained: {' '.join(drained)}")


@app.command()
def remove(
    nodes: Names,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
    yes: Yes = False,
) -> None:
    """Remove members, all in one change.

    The leader can be removed too. The processes of the nodes keep running.

    If the cluster would tolerate fewer failures afterwards, the command asks first. Without a terminal, it prints a
    warning and continues.

    After zraft hooks pause, the job can keep running on an unreachable member. To remove that member, confirm that its
    host is off: type yes, or pass --yes.

    The job's node first stops the job, and the command waits for that. If its follower hook has failed, the removal is
    refused, also with --yes, until that hook succeeds or you run zraft job start --assume-stopped NODE.

    Exit code 2: one of the nodes is not a member, or its stop has failed; none is removed.
    """
    config = config_to_change(config_file)
    nodes = resolve_roles(config, nodes)
    with _client(config, timeout) as client:
        members = _check_members(client, nodes)
        warning = resize.failures_after_removal(members, nodes)
        cleanups = MemberCleanups(config, nodes)
        question = ". ".join(filter(None, (cleanups.warn_before(yes=yes), warning)))
        later_warning, await_job_end = confirm(config, members, nodes, question, yes=yes)
        show(client.members.remove(*nodes, on_note=print_note), as_json=as_json)
    await_job_end()
    cleanups.warn_after()
    if later_warning:
        print(later_warning, file=sys.stderr)
    _note_secret(config, nodes)
    note_remaining_wait(config, nodes)


def _note_secret(config: Config, removed: Sequence[NodeId]) -> None:
    """Note that the hosts of removed members still have the secret, and so can still pose as nodes."""
    if config.security.secret_file is not None or config.security.key is not None:
        print_note(
            f"the secret is still on the host of {', '.join(removed)}; change it if you no longer control or trust that"
            " host, or its disk: zraft help security"
        )


@app.command()
def promote(nodes: Names, config_file: ConfigFile = None, timeout: Timeout = 5.0, as_json: AsJson = False) -> None:
    """Promote learners to voters, all in one change."""
    config = client_config(config_file)
    with _client(config, timeout) as client:
        show(client.members.promote(*resolve_roles(config, nodes)), as_json=as_json)


@app.command()
def replace(
    old: Annotated[str, typer.Argument(metavar="OLD", help="The member to replace.", show_default=False)],
    new: Annotated[str | None, typer.Argument(metavar="[NEW]", help="Its successor.", show_default=False)] = None,
    *,
    peer: Peer = None,
    for_clients: ForClients = None,
    for_monitors: ForMonitors = None,
    http: ForBrowsers = None,
    manual: Manual = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
    yes: Yes = False,
) -> None:
    """Replace a member by a new node.

    Start NEW first, with zraft node run --join. If zraft cluster up runs your nodes, skip that step: this command then
    creates and starts NEW. OLD is removed in the same change that makes NEW a voter.

    Leave out NEW if OLD has lost its data. OLD then joins again under its own name; if it still has its data, nothing
    changes. Under zraft cluster up, this also repairs a node whose data is damaged or has diverged from the majority:
    the data is moved to another directory, and the node gets a fresh copy.

    After zraft hooks pause, the job can run on OLD indefinitely, so replacing OLD could start a second copy.
    In that case, the command asks you to confirm that OLD's host is off. Give --yes only if you have made sure of that.
    """
    config = config_to_change(config_file, strict=True)  # It may start a node.
    old = resolve_role(config, old)
    if new is None and (peer or for_clients or for_monitors):
        raise ConfigError("--peer, --client and --events are addresses of NEW; name it: zraft member replace OLD NEW")
    # There are three cases. Without NEW, OLD joins again with empty data. If NEW has no addresses and a supervisor runs
    # here, this command starts NEW. Otherwise the user has started NEW already.
    has_addresses = peer or for_clients or for_monitors or new in [each.id for each in config.nodes]
    must_start_new = new is not None and not has_addresses and listens(config.supervisor.control)
    endpoints = None if new is None or must_start_new else endpoints_of(config, new, peer, for_clients, for_monitors)
    with _client(config, timeout) as client:
        members = _check_members(client, [old], replaced_by=new)
        # With NEW, the removal of OLD happens later, when NEW has caught up.
        confirm(config, members, [old], yes=yes, is_later=new is not None)
        if must_start_new:
            endpoints = resize.start(config, new, patience_s(config)).endpoints
            print(f"zraft: note: once {new} is a voter, stop {old} with: zraft cluster remove {old}", file=sys.stderr)
        if new is None or endpoints is None:
            start_note = resize.start_without_data(config, old, timeout)
            if start_note:
                print(f"zraft: note: {start_note}", file=sys.stderr)
            known = client.members.renew(old)
        else:
            _check_address(config, new, endpoints)
            url = http or _listed_url(configuration.load(config.path or None), new)
            known = client.members.add(new, endpoints, manual=_is_manual(config, manual), replaces=old, http=url)
            _note_secret(config, [old])
    show(known, as_json=as_json)


@app.command()
def move(
    moves: Annotated[list[str], typer.Argument(metavar="NODE=ADDRESS...", show_default=False)],
    config_file: ConfigFile = None,
) -> None:
    """Tell this host the new addresses of members.

    Run it on each host, with the same arguments, when the addresses of all hosts have changed, or the other voters
    have no quorum. Otherwise the leader moves a member automatically. ADDRESS is as for zraft join --listen: zraft
    member move b=tcp://10.0.1.2:7100

    A node that runs follows at once. Start the others afterwards.

    Exit code 2: a member still answers at its old address; nothing is changed.
    """
    for line in moving.order(load_config(config_file), moving.read_moves(moves), os.environ):
        print(line)
    print_note("run the same command on each other host, and start the nodes that are down")


def _check_members(client: Client, nodes: Sequence[NodeId], replaced_by: NodeId | None = None) -> Members:
    """Return the members; raise InvalidRequest if one of `nodes` is not a member.

    Otherwise a misspelt name would look like success. A repeated command succeeds: `replaced_by` is then
    a voter already.
    """
    known = client.members.list()
    roles = {each.node: each.role for each in known.members}
    members = list(roles)
    unknown = [node for node in nodes if node not in roles]
    if unknown and roles.get(replaced_by or "") != "voter":
        raise InvalidRequest(f"{', '.join(unknown)}: no such member; there are {', '.join(members)}")
    return known


def _check_address(config: Config, node: NodeId, endpoints: Endpoints) -> None:
    """Raise InvalidRequest if another node runs where a new member is said to be: the member would never answer."""
    try:
        other = other_node_at(config.cluster_id, node, absolute(endpoints).client, keyring_of(config))
    except zmq.ZMQError as error:
        raise InvalidRequest(f"{node}: invalid endpoint {endpoints.client!r}: {error.strerror}") from error
    if other is not None:
        raise InvalidRequest(f"{node}: {endpoints.client} is already used by {other}; give the addresses of {node}")


def endpoints_of(
    config: Config, node: NodeId, peer: str | None, for_clients: str | None, for_monitors: str | None
) -> Endpoints:
    """Return the addresses of a node, from the options or else from the configuration.

    Raises
    ------
    ConfigError
        An address is in neither.
    """
    listed = next((each for each in config.nodes if each.id == node), None)
    given = (peer, for_clients, for_monitors)
    if config.discovery.dns is not None:
        return _found_endpoints(config, node, given)
    known = (None, None, None) if listed is None else (listed.peer, listed.client, listed.events)
    found = [option or other for option, other in zip(given, known, strict=True)]
    missing = [f"--{name}" for name, value in zip(("peer", "client", "events"), found, strict=True) if value is None]
    if missing:
        raise ConfigError(f"{config.path} does not list {node}; give its addresses with {', '.join(missing)}")
    return Endpoints(*(value or "" for value in found))


def _found_endpoints(config: Config, node: NodeId, given: Sequence[str | None]) -> Endpoints:
    """Return the endpoints of a node found by DNS; raise InvalidRequest unless it answers there, or is a member."""
    if any(given):
        raise ConfigError(f"{node} is found by {config.source}; leave out --peer, --client and --events")
    sightings = filter(None, resolver.resolver_of(config).recent().answers.values())
    # A sighting is a node's answer at one address of the DNS name. Its cluster id is 0 if it has no cluster yet.
    answering = {each.node for each in sightings if each.cluster_id in (0, config.cluster_id)}
    member_ids = {each.id for each in config.nodes}
    if node not in answering | member_ids:
        others = (
            f"these do, and are no members: {', '.join(sorted(answering - member_ids))}"
            if answering - member_ids
            else "start it first"
        )
        raise InvalidRequest(f"{node} does not answer at {config.source}; {others}")
    return members.endpoints_of(config, node)


def _listed_url(config: Config, node: NodeId) -> str | None:
    return next((each.http for each in config.nodes if each.id == node), None)


def show(known: Members, *, as_json: bool) -> None:
    """Print the members."""
    if as_json:
        print(ascii_json(msgspec.json.format(msgspec.json.encode(as_keys(known)), indent=2)))
        return
    print_members(known, left_out(known))


def as_keys(known: Members) -> dict[str, Any]:
    """Return the object that ``zraft member list --json`` prints."""
    keys: dict[str, Any] = msgspec.to_builtins(known)
    for each in keys["members"]:
        endpoints = each.pop("endpoints")
        http = each.pop("http")
        if endpoints is not None:
            endpoints = dict(zip(("peer", "client", "events"), endpoints, strict=True))
            if http:
                endpoints["http"] = http
        each["endpoints"] = endpoints
        if each["host"] is None:
            del each["host"]
    return keys


def _client(config: Config, timeout_s: float) -> Client:
    return Client(config, timeout_s=timeout_s)


def _is_manual(config: Config, option: bool | None) -> bool:
    """Return whether a new member is promoted only by command: as the option says, or else the configuration."""
    return config.membership.promote == "manual" if option is None else option
