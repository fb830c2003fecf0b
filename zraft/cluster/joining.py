"""`zraft join`: asks a cluster to let the node of this host in, writes its files, and waits until it votes.

It can be repeated at any point. Before the configuration exists, the node has never run, and the leader knows it again
by its endpoints. After that, the token is no longer needed.

`machine` is this host and its node, as the options describe them. The leader answers with a *welcome*: the name of the
node, the cluster secret, the members and the shared settings.
"""

import os
from collections.abc import Callable, Mapping

from zraft import config
from zraft.admin.tokens import Token, ask_to_join
from zraft.client.client import Client
from zraft.client.transport.status import ask_all, ask_statuses
from zraft.cluster import file_flags, launch, own_machines, resize
from zraft.cluster.host import Machine
from zraft.cluster.run_directory import RUNNING, SECRET
from zraft.config import Config, node_list
from zraft.config.environment import read_text
from zraft.config.job.definition import Job
from zraft.config.job.edit import JobEdit
from zraft.config.schema import SHARED_SECTIONS
from zraft.config.secret import read_secret
from zraft.errors import ConfigError, InvalidRequest, Unavailable, ZraftError
from zraft.job import saving, start_notes
from zraft.job.checking.job_shell import record_of
from zraft.job.state import addresses
from zraft.keys import pair_of
from zraft.raft.types import NodeId
from zraft.supervisor.control import ControlClient, listens
from zraft.wire.requests import Member, Members


def enter(machine: Machine, token: Token, timeout_s: float, note: Callable[[str], None]) -> Config:
    """Make the node a learner and write its files, unless they are there; return its configuration.

    Raises
    ------
    ZraftError
        The directory holds something else, the node could not start, or the cluster does not let it in.
    """
    if machine.directory.file.exists():
        return _keep_flags(machine, _existing_config(machine, token), note)
    # Check what can be checked before the cluster is changed. Both checks are repeated with what the welcome says.
    machine.checked(machine.text(machine.names[0], token.cluster, token.cluster_id, {}))
    machine.check_free(None)
    with machine.locked():
        _refuse_other_secret(machine, token)
        welcome = ask_to_join(token, machine.names, machine.endpoints, timeout_s)
        machine.check_free(welcome.floating_ips)
        shared = {name: options for name, options in welcome.settings.items() if name in (*SHARED_SECTIONS, "machines")}
        text = machine.text(welcome.node, token.cluster, token.cluster_id, shared)
        settings = machine.checked(text)
        machine.write(text, [pair_of(key) for key in welcome.secret], welcome.members)
    if welcome.has_job and settings.hooks.leader is None and machine.priority != 0:
        note(
            f"the leader has a job, and {welcome.node} has none; jobs and hooks are not copied:"
            " see zraft help run-a-job"
        )
    if welcome.floating_ips is not None:
        of_leader = addresses.setup_of(welcome.floating_ips, has_service=welcome.has_service)
        _compare_addresses(machine, settings, {"the leader": of_leader}, note)
    return settings


def _compare_addresses(
    machine: Machine, settings: Config, others: Mapping[str, addresses.Setup], note: Callable[[str], None]
) -> None:
    """Call `note` if the floating IPs of this node differ from those of `others`."""
    own = {
        settings.nodes[0].id: addresses.setup_of(
            Job.of(settings.hooks).ips, has_service=Job.of(settings.hooks).has_service_behind_ips
        )
    }
    # A node with priority 0 never runs the job, so it needs no floating IPs.
    if machine.priority != 0 and (difference := addresses.difference({**others, **own})):
        note(difference)


def _existing_config(machine: Machine, token: Token) -> Config:
    """Return the configuration that an earlier join has written; raise `ConfigError` if it is of another node."""
    settings = config.load(machine.directory.file, env=machine.environment)
    path = machine.directory.path
    if settings.cluster_id != token.cluster_id or not settings.spans_hosts:
        raise ConfigError(
            f"{path}: holds another cluster ({settings.cluster.name}, {settings.cluster_id:016x}),"
            " which is left as it is; choose another directory with --dir"
        )
    own = settings.nodes[0]
    # There is exactly one name if the user has chosen it with --id.
    if own.peer != machine.endpoints.peer or (machine.names[1:] == () and machine.names[0] != own.id):
        raise ConfigError(
            f"{path}: holds the node {own.id} of this cluster already, at {own.peer}; for another node on this host,"
            " choose another directory with --dir"
        )
    return settings


def _keep_flags(machine: Machine, settings: Config, note: Callable[[str], None]) -> Config:
    """Write the new flags of a repeated join into the file; raise `ConfigError` for those that it cannot keep."""
    file = machine.directory.file
    own = settings.nodes[0]
    choice = machine.choice
    if machine.bind not in (None, own.listen):
        raise ConfigError(
            f'--bind: {own.id} has joined without it; set listen: "{machine.bind}" for it in {file}, and restart it'
        )
    priority = own.priority if machine.priority is None else machine.priority
    has_addresses = machine.floating_ips or machine.drops_floating_ips
    if not (machine.edit.flags or has_addresses or choice.machines or priority != own.priority):
        return settings
    # Edit the text, check it, save it, and then tell the user what has changed.
    old_text = read_text(file, "the configuration")
    addresses_by_node = addresses.configured(ask_all(settings)[1].values()) if has_addresses else {}
    machine.check_free({*Job.of(settings.hooks).ips}.union(*addresses_by_node.values()) if addresses_by_node else None)
    text = machine.with_floating_ips(old_text, JobEdit())
    if priority != own.priority:
        text = node_list.with_priority(text, settings, own.id, priority, machine.environment)
    text, replaced = file_flags.with_flags(file, text, machine.edit, choice, machine.environment)
    new_settings = launch.check_text(file, machine.environment, machine.edit, text)
    own_machines.check_machines(new_settings, choice, machine.environment)
    # Both calls return notes on flags that the text has not taken.
    if saving.unkept(file, text, machine.edit, {}) or own_machines.pass_on(file, text, choice, {}):
        raise ConfigError(f"{file}: cannot be changed automatically in this format; add hooks and machines by hand")
    surprises = start_notes.moved_program(file, old_text, new_settings, machine.edit, machine.environment)
    file_flags.save_job(file, text, machine.edit, record_of(machine.environment, machine.edit))
    for line in (*replaced, *surprises):
        note(line)
    if text != old_text and ask_statuses(settings, [own.id])[own.id] is not None:
        command = "zraft cluster restart" if choice.machines or priority != own.priority else "zraft job reload"
        note(f"the new flags are saved in {file}; {own.id} runs without them until you run: {command}")
    old_ips = Job.of(settings.hooks).ips
    settings = config.load(file, env=machine.environment)
    if dropped := [each for each in old_ips if each not in Job.of(settings.hooks).ips]:
        note(f"the floating IP {' '.join(dropped)} is no longer in {file}")
    _compare_addresses(machine, settings, addresses_by_node, note)
    return settings


def _refuse_other_secret(machine: Machine, token: Token) -> None:
    """Raise `ConfigError` if the directory has a secret that no interrupted join of this cluster has left."""
    path = machine.directory.path / SECRET
    if os.path.lexists(path) and not {pair.public for pair in read_secret(path)} & {*token.keyring.servers}:
        raise ConfigError(f"{path}: is the secret of another cluster; move it away, or choose another --dir")


def ensure_running(machine: Machine, settings: Config, timeout_s: float, process_start_ms: float) -> None:
    """Start the node, unless an earlier join or systemd has."""
    node = settings.nodes[0].id
    if listens(settings.supervisor.control):
        with ControlClient.of(settings) as supervisor:
            supervisor.ask("start", node, timeout_s=timeout_s)
    elif ask_statuses(settings, [node])[node] is None:
        try:
            machine.start(timeout_s, process_start_ms)
        except ZraftError as error:
            if RUNNING not in str(error):  # Otherwise the supervisor of an interrupted join has come first.
                raise


def await_vote(settings: Config, timeout_s: float, say: Callable[[str], None]) -> Members:
    """Wait until the running node votes, or only waits for its promotion; return the members.

    `say` gets the progress. `timeout_s` is how long to wait without any progress.
    """
    node = settings.nodes[0].id
    with Client(settings, timeout_s=timeout_s) as client:
        # `_own_member` raises if this node was removed, or has lost its data.
        _own_member(settings, client.members.list())
        try:
            for line in resize.progress(client, [node], timeout_s):
                say(line)
        except Unavailable as error:
            # If this node answers the leader, the error stands. Otherwise say that the leader cannot reach it.
            if _own_member(settings, known := client.members.list()).answers:
                raise
            raise Unavailable(_unreachable_message(settings, known.leader)) from error
        _own_member(settings, known := client.members.list())
    return known


def _own_member(settings: Config, known: Members) -> Member:
    """Return the node of this host; raise `InvalidRequest` if it cannot take part as it is."""
    node = settings.nodes[0].id
    own = next((each for each in known.members if each.node == node), None)
    if own is None:
        raise InvalidRequest(
            f"{node} was removed from the cluster; to join again:"
            f" zraft cluster down, move {os.path.dirname(settings.path)} away, and repeat this command"
        )
    if own.lost_data:
        raise InvalidRequest(
            f"{node} is a member that has lost its data; to get them again: zraft member replace {node}"
        )
    return own


def _unreachable_message(settings: Config, leader: NodeId) -> str:
    own = settings.nodes[0]
    return (
        f"{own.id} is running, but the leader {leader} gets no answer from {own.peer}; let the hosts reach each other's"
        f" three ports, and repeat this command; or give up: zraft member remove {own.id}, then zraft cluster down"
    )
