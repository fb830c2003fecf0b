"""`.ci/run`, with stand-ins for all that it calls, and what a release must leave.

The cases follow mishaps of other projects: matrix-org/synapse#10952, metadatacenter/cedar-project#926,
axiomantic/spellbook#482, reolink/reolink-cli#11 and nextstrain/cli#446.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import time
import tomllib
from itertools import pairwise

import pytest

from tests.conftest import has_no_quick_test, timeout_s_of
from tests.support.executables import write_script
from tests.support.sandbox import ROOT
from tests.support.shares import CORE, CORE_FILES, SHARES, share_of
from zraft import __version__

CALLED = """
    scripts/check scripts/setup .ci/newcomer scripts/faults/system-calls scripts/faults/planted-bugs .ci/versions .ci/conda
    .venv-ci/bin/python .venv-ci/bin/zraft .venv-ci/compose/bin/docker-compose bin/micromamba bin/apt-get
    bin/nginx bin/ip bin/nft bin/dnsmasq bin/unshare bin/strace bin/tcpdump bin/chromium bin/promtool bin/openssl bin/zsh
    bin/fish bin/etcd bin/etcdctl bin/systemd-analyze bin/redis-server bin/dhcpcd bin/curl bin/bindfs bin/gcc bin/rq
    bin/ansible-playbook bin/supervisord bin/fence_ipmilan bin/ipmitool
"""
LIST_TESTS = """
import json, sys, pytest

class Lister:
    def pytest_collection_finish(self, session):
        with open(sys.argv[1], "w") as file:
            json.dump({item.nodeid: [mark.name for mark in item.iter_markers()] for item in session.items}, file)

sys.exit(pytest.main(["--collect-only", "-qqq", "-p", "no:cacheprovider", *sys.argv[2:]], [Lister()]))
"""
FINISH_BY_S = 70 * 60
HEADINGS = re.findall(
    r"^## (\d+\.\d+) \((.*)\)$", (ROOT / "zraft/docs/reference/changelog.md").read_text(), re.MULTILINE
)


@pytest.fixture
def ci(tmp_path):
    """Run parts, of whose programs one may fail; return the exit code and the command lines that were called.

    `changed` names the folders of the changed packages, and `taken_s` is the time that the run has already taken.
    """
    if sys.platform != "linux" or shutil.which("bash") is None:
        pytest.skip("needs the bash of Linux")

    def run(*parts, failing="", code=7, commit="0" * 40, changed="", taken_s=0):
        (calls := tmp_path / "calls").write_text("")
        for name in CALLED.split():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            note = f"""line={name}; for word; do line="$line\t$word"; done; echo "$line" >> '{calls}'"""
            answer = f'case "$2 $*" in *.changes*) echo {changed}; exit ;; pytest*core*) echo 9 passed ;; pytest*) echo 1 skipped ;; esac'
            write_script(tmp_path / name, f"{note}\n{answer}\nexit {code if name == failing else 0}")
        write_script(tmp_path / "bin/git", f"echo {commit}")
        variables = {"PATH": f"{tmp_path}/bin:{os.environ['PATH']}", "PYTHON": "true", "SECONDS": str(taken_s)}
        script = shutil.copy(ROOT / ".ci/run", tmp_path / ".ci")
        ended = subprocess.call(["bash", script, *parts], env=variables)
        return ended, [tuple(line.split("\t")) for line in calls.read_text().splitlines()]

    return run


def collect(place, *words):
    """Return the markers of each test that pytest collects with these arguments."""
    subprocess.run([sys.executable, "-c", LIST_TESTS, place / "tests.json", *words], cwd=ROOT, check=True)
    return json.loads((place / "tests.json").read_text())


def selected(tests, calls):
    """Return the tests that these calls run, each as often as it is run."""
    found = []
    for call in calls:
        if call == (".ci/newcomer",):
            found += [name for name, markers in tests.items() if "quick" in markers]
        elif call[1:3] == ("-m", "pytest"):
            options = dict(pairwise(call[3:]))
            expression = compile(options["-m"], "-m", "eval")
            for name, markers in tests.items():
                share = share_of(name.partition("::")[0].removeprefix("tests/"))
                is_chosen = options.get("--share") in (None, share)
                if "--beyond-share" in options:
                    is_chosen = share not in (CORE, options["--beyond-share"]) and name.startswith(f"{call[-1]}/")
                if is_chosen and eval(expression, {each: each in markers for each in expression.co_names}):
                    found.append(name)
    return sorted(found)


@pytest.mark.long
def test_core_and_shares_together_run_exactly_the_tests_of_all(ci, tmp_path):
    tests = collect(tmp_path)
    everything = selected(tests, ci("all")[1])
    assert everything == sorted(name for name, markers in tests.items() if "thorough" not in markers)
    pieces = ci("quick", "core")[1] + [call for share in SHARES for call in ci("share", share)[1]]
    assert selected(tests, pieces) == everything
    # The model above takes two things on trust: what the option --share collects, and the files that -m quick skips.
    in_core = [(".venv-ci/bin/python", "-m", "pytest", "-m", "True", "--share", "core")]
    assert sorted(collect(tmp_path, "--share", "core")) == selected(tests, in_core)
    with_quick_tests = {name.partition("::")[0] for name in selected(tests, [(".ci/newcomer",)])}
    assert [name for name in with_quick_tests if has_no_quick_test((ROOT / name).read_text())] == []


@pytest.mark.long
def test_each_test_of_a_changed_package_runs_once(ci, tmp_path):
    tests = collect(tmp_path, "tests/hooks")
    calls = ci(changed="tests/hooks")[1]
    assert selected(tests, calls) == sorted(name for name, markers in tests.items() if "thorough" not in markers)
    beyond = ("--beyond-share", "1", "tests/hooks")  # The model takes this option on trust.
    assert sorted(collect(tmp_path, *beyond)) == selected(tests, [("python", "-m", "pytest", "-m", "True", *beyond)])


def test_changed_folders_run_last_and_in_their_order_until_the_deadline(ci):
    began = time.time()
    code, calls = ci(changed="tests/raft tests/cli", taken_s=1_000)
    extra = [call for call in calls if "--finish-by" in call]
    assert (code, calls[-6:]) == (0, extra)
    assert [call[-1] for call in extra] == 3 * ["tests/raft"] + 3 * ["tests/cli"]
    (finish_by,) = {int(dict(pairwise(call))["--finish-by"]) for call in extra}
    assert began - 2 <= finish_by - (FINISH_BY_S - 1_000) <= time.time() + 2


def test_ci_without_time_for_changed_folders_says_so_and_ends_with_a_summary(ci, capfd):
    test_s = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["pytest"]["ini_options"]["timeout"]
    usual = ci()
    assert "out of time" not in capfd.readouterr().out
    assert ci(changed="tests/raft tests/cli", taken_s=FINISH_BY_S - test_s + 1) == usual
    *_, said, _, last = capfd.readouterr().out.splitlines()
    assert "out of time" in said and said.endswith("tests/raft tests/cli")
    assert last == "9 passed"


@pytest.mark.processes
@pytest.mark.parametrize(("left_s", "outcome"), [(900, "1 passed"), (500, "1 skipped")])
def test_deadline_skips_a_test_whose_timeout_would_end_later(left_s, outcome):
    test = "tests/project/test_workshop.py::test_own_timeout_of_a_test_is_known"
    command = [sys.executable, "-m", "pytest", "-n", "1", "--finish-by", str(time.time() + left_s), test]
    shown = subprocess.check_output(command, cwd=ROOT, text=True)
    assert outcome in shown.splitlines()[-1]
    assert ("out of time" in shown) == (outcome == "1 skipped")


@pytest.mark.timeout(600)
def test_own_timeout_of_a_test_is_known(request):
    assert timeout_s_of(request.node) == 600


@pytest.mark.timeout(method="signal")
def test_timeout_without_a_time_is_the_usual_one(request):
    assert timeout_s_of(request.node) == float(request.config.getini("timeout"))


def test_ci_fails_with_a_test_of_a_changed_package(ci):
    assert ci("changed", failing=".venv-ci/bin/python", changed="tests/raft")[0] == 7


def test_changed_packages_get_the_programs_of_the_tests_with_processes(ci, capfd):
    def preparations(part):
        ci(part)
        return [
            line
            for line in capfd.readouterr().out.splitlines()
            if re.match("== (programs|docker-compose|uWSGI):", line)
        ]

    assert preparations("changed") == preparations("processes") != []


def test_core_and_shares_together_run_the_other_parts_of_all(ci):
    def others(calls):
        return {call for call in calls if "pytest" not in call and call[0] != "scripts/setup"}

    pieces = ci("lint", "quick", "core")[1] + [call for share in SHARES for call in ci("share", share)[1]]
    assert others(pieces) == others(ci("all")[1]) >= {(".ci/conda",), (".ci/versions",)}


def test_commit_chooses_the_share_that_follows_the_core(ci):
    chosen = []
    for number in range(len(SHARES)):
        code, calls = ci(commit=f"{number:08x}{'f' * 32}")
        assert (code, calls[:3]) == (0, [("scripts/check",), ("scripts/setup", "--tests"), (".ci/newcomer",)])
        core, share = dict.fromkeys(dict(pairwise(call))["--share"] for call in calls if "pytest" in call)
        assert core == "core" and {*ci("share", share)[1]} <= {*calls}
        chosen.append(share)
    assert sorted(chosen) == [*SHARES]


def test_ci_fails_with_the_tests_of_a_newcomer_and_with_those_that_were_skipped(ci, tmp_path):
    assert ci("quick", failing=".ci/newcomer")[0] == 7
    (skipped := tmp_path / ".venv-ci/skipped.txt").write_text("tests/test_a.py::test_as_root\n")
    code, calls = ci("quick", failing=".venv-ci/bin/python")
    assert (code, calls[-1][-1]) == (7, f"@{skipped}")


@pytest.mark.processes
def test_skipped_tests_are_listed_also_by_parallel_workers(tmp_path):
    """Without bash on the path, the fixture `ci` skips its tests."""
    skipped = "tests/project/test_workshop.py::test_ci_fails_with_a_step_in_the_background"
    passed = "tests/project/test_workshop.py::test_each_file_of_the_core_exists"
    variables = {"PATH": str(tmp_path), "ZRAFT_SKIPPED": str(tmp_path / "skipped")}
    subprocess.run([sys.executable, "-m", "pytest", "-n", "1", skipped, passed], cwd=ROOT, env=variables, check=True)
    assert (tmp_path / "skipped").read_text() == f"{skipped}\n"


@pytest.mark.processes
@pytest.mark.skipif(shutil.which("dpkg-query") is None, reason="needs Debian")
def test_newcomer_has_neither_root_nor_the_programs_and_variables_of_the_host(tmp_path):
    tmp_path.chmod(0o700)
    for name in (".ci", ".git", ".venv", "scripts"):
        (tmp_path / name).mkdir()
    shutil.copy(ROOT / ".gitignore", tmp_path)
    script = shutil.copy(ROOT / ".ci/newcomer", tmp_path / ".ci")
    write_script(tmp_path / "scripts/setup", "true")
    programs = "for name in apt-get curl git python3 sed; do command -v $name > /dev/null && echo $name; done"
    open_files = "ls -l /proc/self/fd/ | grep log-of-ci"
    write_script(
        tmp_path / "scripts/test", f"id -u; {programs}; {open_files}; echo $ZRAFT_NEEDS_HISTORY; ls -A; exit 7"
    )
    variables = {"PATH": os.environ["PATH"], "PYTHON": sys.executable, "ZRAFT_NEEDS_HISTORY": "1"}
    with (tmp_path / ".git/log-of-ci").open("w") as log:
        done = subprocess.run(
            [script], env=variables, stdout=subprocess.PIPE, stderr=log, pass_fds=[log.fileno()], text=True, check=False
        )
    user, *found = done.stdout.split()
    assert user != "0"
    assert (done.returncode, found) == (7, ["python3", "sed", ".ci", ".gitignore", "scripts"])


def test_each_file_of_the_core_exists():
    assert [name for name in CORE_FILES if not (ROOT / "tests" / name).is_file()] == []


@pytest.mark.parametrize(("words", "code", "ended"), [("core", 1, 1), ("core", 5, 0), ("long", 5, 5)])
def test_ci_fails_with_pytest_unless_only_a_share_lacks_such_tests(ci, words, code, ended):
    assert ci(words, failing=".venv-ci/bin/python", code=code)[0] == ended


def test_ci_ends_at_a_lint_error_before_any_test(ci):
    assert ci(failing="scripts/check") == (7, [("scripts/check",)])


@pytest.mark.parametrize(("failing", "code"), [("", 0), (".ci/versions", 7)])
def test_ci_fails_with_a_step_in_the_background(ci, failing, code):
    assert ci("checks", "long", failing=failing)[0] == code


@pytest.mark.parametrize("words", ["quikc", "share", "share 0", "share 6", "share 1 2", "share core", "all lint"])
def test_ci_refuses_unknown_words_instead_of_passing_with_no_part(ci, words):
    assert ci(*words.split()) == (2, [])


def test_changelog_begins_with_this_version():
    assert __version__.startswith(f"{HEADINGS[0][0]}.")


def test_earlier_versions_have_a_date_and_a_commit():
    assert [note for _, note in HEADINGS[1:] if not re.fullmatch(r"\d{4}-\d\d-\d\d, [0-9a-f]{7,}", note)] == []


def test_newest_release_has_its_data_recorded():
    version = next(version for version, note in HEADINGS if note != "not released")
    assert list(ROOT.glob(f"tests/compatibility/data-{version}.*.tar.xz"))
