"""What ``job set`` and ``job remove`` share: they carry out a `zraft.cluster.jobchange`, and put it into words."""

import json
import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from zraft import config
from zraft.cli.common.hostoptions import where
from zraft.cli.common.nearby import is_named, note_which, other_cluster
from zraft.cli.common.streams import print_note
from zraft.cli.common.units import job_fields, unit_of
from zraft.cli.job.place import own_file_refusal
from zraft.client.observe import drift
from zraft.cluster import jobchange, launch
from zraft.cluster.jobchange import Change
from zraft.cluster.oldservices import Fate, OldService, replaces_pair
from zraft.cluster.restart import NothingRestarted
from zraft.cluster.rundirectory import with_recorded_control
from zraft.config.effective import Report, report_of
from zraft.config.endpoints import is_private
from zraft.config.job.edit import JobEdit
from zraft.config.members import with_members
from zraft.errors import ZraftError
from zraft.job.compare import Values
from zraft.job.savedjob import shown
from zraft.job.state.jobstate import job_state
from zraft.job.state.standbys import conditions_of
from zraft.job.state.stopwords import since_text
from zraft.raft.types import NodeId
from zraft.supervisor.control import listens
from zraft.system.clock import monotonic


class Outcome(NamedTuple):
    """What a command has done, or would do without ``--dry-run``."""

    change: Change
    outdated: dict[NodeId, list[str]]
    others: drift.Answers
    """The nodes of other hosts."""
    reports: dict[NodeId, Report]
    """The settings with which the nodes of this host ran before."""
    ends_running_pair: bool = False
    """Whether the change replaces a start script with its stop script, whose service may be up."""
    is_restarted: bool = False
    old_services: Sequence[OldService] = ()
    next_command: str | None = None
    """What the user must run before the saved job is in effect."""
    needs_new_unit: bool = False

    @property
    def is_changed(self) -> bool:
        """Whether the job differs from the file, or from what runs."""
        return bool(self.change.differences or self.outdated)


class Editor:
    """Changes the job in `file`; `directory` is the value of ``--dir``."""

    def __init__(self, file: Path, directory: Path | None, *, dry_run: bool, as_json: bool) -> None:
        self._file = file
        self._dry_run = dry_run
        self._as_json = as_json
        self._settings = with_recorded_control(config.load(file))
        self._where = where(self._settings, directory)
        self._is_supervised = listens(self._settings.supervisor.control)
        if not (self._is_supervised or is_named(directory)):
            for other in other_cluster(self._settings):
                if listens(other.supervisor.control):
                    raise own_file_refusal(Path(other.path))
        note_which(self._settings, directory)

    def say(self, line: str) -> None:
        """Print a line for people; with ``--json``, to standard error."""
        if self._as_json:
            print_note(line.removeprefix("note: "))
        else:
            print(line, flush=True)

    def change(self, edit: JobEdit, floating_ips: Sequence[str]) -> Outcome:
        """Print, save and apply what the flags change."""
        with jobchange.exclusively(self._file.parent):
            outcome = self._plan(edit, floating_ips)
            if not self._as_json:
                for line in _difference_lines(outcome):
                    self.say(line)
            for note in _notes(outcome.change):
                print_note(note)
            if self._dry_run:
                self.say("dry run: nothing was saved")
            elif outcome.is_changed and self._is_supervised:
                return self._apply(outcome)
            else:
                jobchange.save(self._file, outcome.change)
                self._say_next_steps(outcome)
        return outcome

    def _apply(self, outcome: Outcome) -> Outcome:
        try:
            for line in jobchange.save_and_restart(self._file, outcome.change, self._settings):
                self.say(line)
        except NothingRestarted:
            raise
        except (ZraftError, KeyboardInterrupt):
            for each in self._old_services(outcome):  # A repeated command would not know of them.
                print_note(each.text)
            raise
        self.say(f"saved in {self._file}, and applied on this host")
        return outcome._replace(is_restarted=True, old_services=self._old_services(outcome))

    def _old_services(self, outcome: Outcome) -> list[OldService]:
        saved_before = report_of(outcome.change.before)
        before = {each.id: outcome.reports.get(each.id, saved_before) for each in self._settings.nodes}
        return jobchange.old_services(self._settings, before, report_of(outcome.change.after))

    def _plan(self, edit: JobEdit, floating_ips: Sequence[str]) -> Outcome:
        settings = self._settings
        may_run = settings.spans_hosts or any(
            not is_private(each.client) or listens(each.client) for each in settings.nodes
        )
        answers = drift.running(settings) if may_run else {}
        change = jobchange.draft(self._file, edit, floating_ips, answers, os.environ)
        own = [each.id for each in settings.nodes]
        members = [*(each.id for each in with_members(settings).nodes), *answers]
        reports = drift.local_reports(settings, answers)
        others = {name: answers.get(name) for name in members if name not in own}
        outcome = Outcome(change, jobchange.outdated(change, reports), others, reports)
        if outcome.is_changed:
            jobchange.refuse_in_pause(answers)
        if any(answers.values()) and (stop := job_state(answers).stop):
            print_note(f"the job is stopped {since_text(stop)}, and no job runs until: zraft job start")
        if self._is_supervised or (reports and not outcome.is_changed):
            return outcome
        units = dict.fromkeys(unit_of(status.pid) for name in reports if (status := answers[name]))
        command = f"systemctl restart {' '.join(units)}" if units else self._start_command
        needs_new_unit = job_fields(change.before) != job_fields(change.after)
        conditions = conditions_of(answers[name] for name in reports).values()
        may_be_up = job_state(answers).stop is None or any(each.owes_cleanup for each in conditions)
        ends_pair = may_be_up and any(replaces_pair(each, report_of(change.after)) for each in reports.values())
        return outcome._replace(next_command=command, needs_new_unit=needs_new_unit, ends_running_pair=ends_pair)

    @property
    def _start_command(self) -> str:
        return f"zraft cluster up --detach{self._where}"

    def _say_next_steps(self, outcome: Outcome) -> None:
        if outcome.is_changed:
            self.say(f"saved in {self._file}, but not applied yet")
        if outcome.needs_new_unit:
            self.say(
                "under systemd, the unit must be written again, since its time limit or its capabilities change: save"
                f" the output of zraft service unit{self._where} as before, and run systemctl daemon-reload"
            )
        if outcome.ends_running_pair:
            self.say(
                "before the restart, run zraft job stop --strict, and after it zraft job start: this command cannot see"
                " whether the old stop script succeeds, and the restarted node will not try it again"
            )
        if outcome.next_command == self._start_command:
            self.say(f"no node runs here; under systemd, run systemctl start zraft, or else: {outcome.next_command}")
        elif outcome.next_command:
            self.say(f"to apply it, restart the node; under systemd: {outcome.next_command}")
            if silent := " ".join(name for name, status in outcome.others.items() if status is None):
                print_note(f"{silent} did not answer; before the restart, see in zraft status if one more may fail")

    def await_job(self, outcome: Outcome, timeout_s: float) -> None:
        """Wait until the job is ready; raise `ZraftError` if it fails or is late."""
        if outcome.next_command:
            print_note("--wait: the saved job is not in effect yet, so there is nothing to wait for")
        elif line := launch.await_script(self._settings, monotonic(), timeout_s, self._where.strip()):
            self.say(line)
            if outcome.is_changed and outcome.others:
                node = job_state(drift.running(self._settings)).node
                if node in outcome.others:
                    print_note(f"--wait: {node} runs the job that is saved on its own host, not the one saved here")

    def finish(self, outcome: Outcome, **more: object) -> None:
        """Print the result, if ``--json`` is given; raise `ZraftError` if the service of another job may be up."""
        services = outcome.old_services
        keys = {
            "changed": outcome.is_changed,
            "differences": [each._asdict() for each in outcome.change.differences],
            "kept": _kept(outcome.change),
            "outdated_nodes": [*outcome.outdated],
            "restarted": outcome.is_restarted,
            "next_command": outcome.next_command,
            "rewrite_unit": outcome.needs_new_unit,
            "given_up": [
                {"node": each.node, "command": each.command, "directory": each.directory} for each in services
            ],
        }
        if self._as_json:
            print(json.dumps(keys | more, indent=2), flush=True)
        if any(each.fate is not Fate.MISSED for each in services):
            raise ZraftError("; ".join(each.text for each in services))
        for each in services:
            print_note(each.text)


def _difference_lines(outcome: Outcome) -> Iterator[str]:
    if not outcome.is_changed:
        yield "nothing differs, so nothing restarts"
    elif differences := outcome.change.differences:
        yield from map(str, differences)
        yield from (f"kept {key}: {shown(value)}" for key, value in _kept(outcome.change).items())
    else:
        for name, keys in outcome.outdated.items():
            yield f"what runs on {name} differs from the saved job in {', '.join(keys)}"


def _kept(change: Change) -> Values:
    """Return what a new command takes over from the saved job."""
    if "leader" not in change.edit.new_scripts:
        return {}
    keys = [f"leader.{name}" for name in ("env_file", "user", "env", "timeout_ms", "on_failure")]
    keys += ["follower.command", "check.command", "stop.command", "floating_ips", "grace_ms"]
    return {key: change.new[key] for key in keys if key in change.new and change.new[key] == change.old.get(key)}


def _notes(change: Change) -> Iterator[str]:
    yield from change.warnings
    new = change.new
    advice = f"put them into {file}" if (file := new.get("leader.env_file")) else "use --script-env-file FILE"
    if change.edit.job_line:
        yield f"the job gets this shell's PATH, but its other variables do not reach the job; {advice}"
    elif "leader" in change.edit.new_scripts:
        yield f"this shell's variables, including PATH, do not reach the leader script; {advice}"
    elif "path" in new and change.edit.cwd and new.get("leader.cwd") != change.old.get("leader.cwd"):
        yield "the saved PATH stays; if it leads into the old directory, give -- CMD again together with --cwd"
    if "leader.cwd" in new and new.get("follower.cwd") not in (None, new["leader.cwd"]):
        yield (
            f"the leader script runs in {new['leader.cwd']}, and the follower script in {new['follower.cwd']};"
            " --cwd DIR gives both one directory"
        )
