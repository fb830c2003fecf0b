"""Whatever system call fails, there is one leader script at a time; `scripts/faults/system-calls` tries single failures."""

import pytest

from tests.promises import promises_injections
from tests.support.measuring import size

SECONDS = size(20, 7_200)


@pytest.mark.thorough
@pytest.mark.processes
@pytest.mark.timeout(SECONDS + 120)
def test_failing_system_calls_do_no_harm() -> None:
    assert promises_injections.main(["--seconds", str(SECONDS), "--seed", "1"]) == 0
