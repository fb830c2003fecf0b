"""Each planted bug is small. ``scripts/faults/planted-bugs`` tests whether they fit the code, and the checks find them."""

import difflib
import re

import pytest

from tests.planted import __main__ as command
from tests.planted.__main__ import sample_of
from tests.planted.planted_bug import PACKAGES, ROOT, Misplaced, all_bugs
from tests.planted.planted_checks import CHECKS, run

BUGS = all_bugs()
CHANGED_MAX = 4
"""Maximum number of lines that a bug removes, and that it adds."""


def test_each_planted_bug_is_a_small_change_of_a_core_package() -> None:
    for bug in BUGS:
        assert bug.file.startswith(PACKAGES), bug.name
        changed = [
            line[0] for line in difflib.ndiff(bug.before.splitlines(), bug.after.splitlines()) if line[0] in "+-"
        ]
        assert changed, f"{bug.name} changes nothing"
        assert max(changed.count("+"), changed.count("-")) <= CHANGED_MAX, bug.name


def test_each_planted_bug_has_description_and_source() -> None:
    for bug in BUGS:
        assert re.fullmatch(r"[A-Z].*\.", bug.what), f"{bug.name}: the description is one sentence"
        assert bug.source and bug.checks and {*bug.checks} <= CHECKS.keys(), bug.name


@pytest.mark.parametrize("name", CHECKS)
def test_check_names_tests_that_exist(name: str) -> None:
    paths = [word.removeprefix("--ignore=") for word in CHECKS[name].command[1:] if "tests/" in word]
    assert paths and [path for path in paths if not (ROOT / path).exists()] == []


def test_patch_that_does_not_fit_is_refused() -> None:
    bug = BUGS[0]._replace(before="no such line\n")
    with pytest.raises(Misplaced, match="0 times instead of once; correct the patch"):
        bug.planted("a\nb\n")


def test_patch_that_fits_twice_is_refused() -> None:
    bug = BUGS[0]._replace(before="a = 1\n", after="a = 2\n")
    with pytest.raises(Misplaced, match="2 times"):
        bug.planted("a = 1\na = 1\n")


def test_stale_patches_fail_the_check_of_a_release_but_are_in_no_sample(monkeypatch, capsys) -> None:
    fitting = BUGS[0]._replace(name="fitting", file="zraft/__init__.py", before="__version__ = ", after="version = ")
    stale = [
        fitting._replace(name="changed", before="no such line\n"),
        fitting._replace(name="moved", file="zraft/raft/gone.py"),
        fitting._replace(name="garbled", after="version = = "),
    ]
    monkeypatch.setattr(command, "git", lambda *_: ["commit"])
    assert command.chosen([*stale, fitting], [], 4, None) == [fitting]

    monkeypatch.setattr(command, "all_bugs", lambda: [*stale, fitting])
    monkeypatch.setattr("sys.argv", ["planted-bugs", "--fit"])
    assert command.main() == 1
    said = [line.partition(":")[0] for line in capsys.readouterr().out.splitlines()]
    assert said == ["changed", "moved", "garbled", "1 of 4 patches fit"]
    monkeypatch.setattr("sys.argv", ["planted-bugs", "--fit", "fitting"])
    assert command.main() == 0


def test_finding_of_a_history_has_its_seed() -> None:
    finding = CHECKS["histories"].read("FAILED tests/raft/test_raft_schedules.py::test_random_history[7] - Broken: x\n")
    assert finding is not None
    assert (finding.seeds, finding.replay) == (8, "ZRAFT_SEED=7 python -m pytest tests/raft/test_raft_schedules.py")


def test_finding_of_a_test_has_its_name() -> None:
    spaced = CHECKS["scenarios"].read("FAILED tests/raft/test_raft_log.py::test_flaw[entry 5 follows 3] - assert\n")
    assert spaced is not None
    assert spaced.where == "tests/raft/test_raft_log.py::test_flaw[entry 5 follows 3]"
    finding = CHECKS["replica"].read("1 failed\nERROR tests/replica/test_replica_order.py::test_order - KeyError\n")
    assert finding is not None
    assert finding.replay == "python -m pytest 'tests/replica/test_replica_order.py::test_order'"
    assert CHECKS["storage"].read("FAILED tests/storage/test_storage_life.py::TestALife::runTest - Lost\n") is not None
    assert CHECKS["replica"].read("243 passed in 13.87s\n") is None


@pytest.mark.parametrize(
    ("source", "is_found"),
    [
        ("import missing", False),
        ("import pytest\nclass TestA:\n @pytest.mark.parametrize('b', [1])\n def test_a(self): pass", False),
        ("class TestA:\n def test_a(self): assert False", True),
    ],
    ids=["file", "class", "failure"],
)
@pytest.mark.processes
def test_only_a_test_that_has_run_finds_a_bug(tmp_path, source: str, is_found: bool) -> None:
    (tmp_path / "tests/storage").mkdir(parents=True)
    (tmp_path / "tests/storage/test_a.py").write_text(source)
    (tmp_path / "conftest.py").write_text("import hypothesis\nhypothesis.settings.register_profile('planted')")
    verdict = run("storage", tmp_path)
    assert (verdict.finding is not None) == is_found
    assert is_found or "1 error" in verdict.trouble


def test_sample_follows_from_the_commit() -> None:
    assert sample_of(BUGS, 2, "a", []) == sample_of(BUGS[::-1], 2, "a", []) != sample_of(BUGS, 2, "b", [])
    assert {bug.file for bug in sample_of(BUGS, 2, "a", ["zraft/raft/leader.py"])} == {"zraft/raft/leader.py"}
