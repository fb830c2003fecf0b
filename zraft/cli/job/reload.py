"""``zraft job reload``: applies an edit of the section ``hooks``."""

import json
from pathlib import Path

from zraft.cli.common.nearby import note_which
from zraft.cli.common.options import AsJson, ConfigFile
from zraft.cli.common.streams import print_note, print_wrapped
from zraft.cli.common.target import client_config
from zraft.errors import ConfigError
from zraft.text import one_line
lazy from zraft.admin.job.kills import Kills
lazy from zraft.admin.observe import drift
lazy from zraft.cli.job.change_words import reloaded_line
lazy from zraft.client.transport.status import ask_all
lazy from zraft.cluster.job.change import unapplied_differences
lazy from zraft.cluster.job.reload import Reload, after_starts
lazy from zraft.cluster.job.unapplied import unapplied_edits
lazy from zraft.cluster.local_records import LocalRecords
lazy from zraft.cluster.run_directory import with_recorded_control
lazy from zraft.config.environment import read_text
lazy from zraft.config.loading import load_file_alone
lazy from zraft.job.saved_job import Difference


def reload(config_file: ConfigFile = None, as_json: AsJson = False) -> None:
    """Apply an edit of hooks to the nodes of this host.

    Each node reads the section hooks of its own file. If that differs, the old job is stopped, and the new one starts
    on the same node. A change of only check, leader_changed or candidate leaves the job running. No node restarts, so
    other keys of the file stay as they are.

    The command prints what changes, and waits until the nodes have the new job; zraft job status shows whether it is
    ready.

    Exit code 1: a node still has the old job. Exit code 2: nothing was changed, for example since the file is invalid.
    """
    settings = with_recorded_control(client_config(config_file, strict=True))
    note_which(settings, config_file)
    if not settings.path:
        raise ConfigError("there is no configuration file to reload; name it with --config")
    text = read_text(Path(settings.path), "the configuration")
    nodes = after_starts(lambda: Reload(*ask_all(settings, settings=True)))
    nodes.check()
    if silent := nodes.silent_nodes():
        raise ConfigError(f"nothing was changed, since there is no answer from {' '.join(silent)}; see zraft status")
    if not nodes.reports:
        raise ConfigError(f"no node runs on this host with {settings.path}; a node reads that file at its start")
    if lacking := nodes.nodes_without_rights(settings):
        raise ConfigError(
            f"{' '.join(lacking)} may not add a floating IP, so nothing was changed. Start the node again as root, or"
            " with a unit from zraft service unit"
        )
    kills = Kills()
    written = load_file_alone(settings.path, text)
    differences: list[Difference] = []
    for report in nodes.reports.values():
        differences += [each for each in unapplied_differences(written, report) if each not in differences]
    accepted = nodes.request(text)
    changed = accepted.changed
    say = print_note if as_json else print_wrapped
    for line in filter(None, (*map(reloaded_line, differences), accepted.sentence)):
        say(one_line(line))
    nodes.wait(changed, print_note)
    for note in kills.recorded(LocalRecords(settings), changed):
        print_note(note)
    for note in unapplied_edits(settings, drift.running(settings)):  # Only those are left that a flag overrides.
        print_note(note)
    if as_json:
        keys = {"changed": bool(changed), "nodes": changed, "stopped_on": accepted.stopped_on}
        print(json.dumps(keys | {"differences": [each._asdict() for each in differences]}))
    else:
        print_wrapped(f"Applied on {' '.join(changed)}." if changed else "The job is unchanged.")
