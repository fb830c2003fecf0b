"""The lines below the table of `zraft status`."""

import pytest
from msgspec.structs import replace

from tests.support.statuses import status
from zraft.cli.common.status_text import lease_lines
from zraft.wire.script_lease import LeaseView


@pytest.mark.parametrize(("has_job", "is_shown"), [(True, True), (None, True), (False, False)])
def test_lease_is_shown_only_with_a_script_of_the_user(has_job, is_shown):
    answers = {"n1": replace(status("n1", "leader", 1, "n1"), has_job=has_job), "n2": None}
    assert bool(lease_lines(LeaseView("n1", 1, 0, held=True), answers)) is is_shown
