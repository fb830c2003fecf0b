"""The edits on this host that ``zraft job restart`` or ``zraft job reload`` does not apply."""

import os

from zraft.admin.observe import drift
from zraft.config import Config
from zraft.config.effective import Report
from zraft.config.job.definition import Script
from zraft.job import bundled
from zraft.raft.types import NodeId
from zraft.text import one_line
from zraft.wire.requests import Status


def unapplied_edits(config: Config, answers: drift.Answers) -> list[str]:
    """Return a note for each edit that needs more than a restart of the job, with the nodes that lack it."""
    found = drift.file_warnings(config, answers, is_job_restart=True)
    return _notes(found) + edited_samples(config, answers)


def edited_samples(config: Config, answers: drift.Answers) -> list[str]:
    """Return a note on the nodes that still treat the leader hook as zraft's sample, although it has been edited."""
    found = {}
    for name, report in drift.local_reports(config, answers).items():
        if file := _edited_sample(answers[name], report):
            found[name] = [f"the sample script {file} was edited after the start; to make it the job: zraft job reload"]
    return _notes(found)


def _notes(found: dict[NodeId, list[str]]) -> list[str]:
    return [f"{names}: {one_line(text)}" for text, names in drift.by_text(found).items()]


def _edited_sample(status: Status | None, report: Report) -> str | None:
    """Return the file of the leader hook if it was the unchanged sample at the node's start, and is no longer."""
    run: list[str] | None = report.settings["hooks.leader.run"].value
    # `has_job` is False if the node has taken its leader hook for the sample.
    if status is None or status.has_job is not False or not run:
        return None
    script = Script.parse(run)
    file = bundled.file_of(script)
    return file if os.access(file, os.R_OK) and not bundled.is_default(script) else None
