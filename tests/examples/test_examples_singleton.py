"""``scripts/examples/singleton``: one job on one machine, and never with an outdated token."""

from pathlib import Path

import pytest

from tests.examples.hooked import EXAMPLES, run_as_hook, three_nodes
from tests.support.awaiting import eventually
from tests.support.executables import write_program

pytestmark = pytest.mark.processes

LEAD = EXAMPLES / "singleton" / "lead"
JOB = """#!/bin/sh
# Two of these at once cannot both have the lock, which ends with whoever holds it.
cd "$(dirname "$0")"
exec 9>> lock
flock --nonblock 9 || echo overlap >> told
echo "$ZRAFT_NODE $ZRAFT_FENCING_TOKEN $*" >> told
exec sleep 1000
"""


def test_job_gets_only_its_own_arguments(tmp_path: Path) -> None:
    zraft = write_program(tmp_path / "zraft", '#!/bin/sh\nprintf "%s|" "$@"\n')
    done = run_as_hook([LEAD, "backup", "job", "two words", "", "--"], "leader", term=7, ZRAFT=str(zraft))
    assert done.stdout == "fence|backup|7|--|job|two words||--|"
    assert run_as_hook([LEAD, "backup", "job"], "leader", ZRAFT=str(zraft)).stdout == "fence|backup|1|--|job|"


def test_configuration_error_is_not_retried() -> None:
    assert "give me a NAME and a JOB" in run_as_hook([LEAD, "backup"], "leader", code=126).stderr


def test_job_moves_with_leader_and_runs_once() -> None:
    run = f"{{run: [{LEAD}, backup, PLACE/job, --all], mode: service}}"
    with three_nodes(leader=run, follower="/bin/true") as clusters:
        write_program(clusters.place / "job", JOB)
        told = clusters.place / "told"

        def lines() -> list[str]:
            return told.read_text().splitlines() if told.exists() else []

        clusters.ready("--nodes", "3")
        for count in (1, 2, 3):
            eventually("the job runs once more", lambda count=count: len(lines()) == count)
            clusters.control_line("kill", lines()[-1].split()[0])
        eventually("the job runs once more", lambda: len(lines()) == 4)
        nodes, tokens, words = zip(*(line.split() for line in lines()), strict=True)
        assert set(nodes) <= {"n1", "n2", "n3"} and set(words) == {"--all"}
        assert [*tokens] == sorted(set(tokens), key=int), "each lease has a higher token"
        late = run_as_hook(
            [LEAD, "backup", clusters.place / "job"],
            "leader",
            term=int(tokens[0]),
            config=str(clusters.directory / "cluster.yaml"),
            code=1,
            ZRAFT=str(clusters.place / "bin" / "zraft"),
        )
        assert f"token {tokens[0]} is out of date, {tokens[-1]} is the highest shown" in late.stderr
        assert len(lines()) == 4
        clusters.end()
