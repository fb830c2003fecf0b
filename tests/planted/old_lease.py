"""Plants the bug ``new-job-uses-the-old-lease`` in the running process, for the tests of explorer and simulator."""

import inspect
import textwrap

import pytest

from zraft.replica.job import lease_holder
from zraft.replica.job.lease_holder import LeaseHolder


def plant(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a node change its job in spite of a requested lease, and remove the assertion that would notice it."""
    monkeypatch.setattr(LeaseHolder, "may_change_job", property(_may_change_job))
    source = textwrap.dedent(inspect.getsource(LeaseHolder._add_lease))
    defined = {}
    exec(compile(source, lease_holder.__file__, "exec", optimize=1), vars(lease_holder), defined)
    monkeypatch.setattr(LeaseHolder, "_add_lease", defined["_add_lease"])


def _may_change_job(lease: LeaseHolder) -> bool:
    return lease.is_retiring and lease._scheduler.retirement.is_over and not lease._scheduler.is_stopping
