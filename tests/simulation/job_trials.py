"""A simulated cluster with one version of a job on all nodes."""

from msgspec.structs import replace

from tests.simulation.established_cluster import plan
from zraft.admin.observe.verdict import judge
from zraft.simulation.jobs.model import Setup, Version
from zraft.simulation.jobs.trial import JobTrial

GOOD = Version()


def started(version=GOOD, nodes=3, judge=judge, **setup):
    trial = JobTrial(replace(plan(nodes), check_timeouts=1.0, check_rise=2, check_fall=3), Setup(**setup), judge)
    trial.deploy(version, *trial.context.ids)
    return trial


def levels(verdicts):
    return {each.level for each in verdicts}
