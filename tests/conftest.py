"""Settings and markers for all tests."""

import gc
import os
import re
import signal
import time
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest
import zmq
from hypothesis import Phase, settings

from tests.support import node_logs, short_commands
from tests.support.shares import CORE, SHARES, share_of

# The same cases in each run, so that a red test is a bug and never an accident; no deadline, since machines differ.
settings.register_profile("zraft", derandomize=True, deadline=None)
settings.load_profile("zraft")
# For tests/planted, where it matters that a bug is found, and not how small the case is that shows it.
settings.register_profile("planted", settings.get_profile("zraft"), phases=[Phase.explicit, Phase.generate])


HERE = Path(__file__).parent
FAST = ("raft", "config", "project/test_paper.py")
"""The tests of the protocol core: virtual time, no port, half a minute for all of them."""
NOT_QUICK = ("processes", "alone", "long", "medium", "thorough")
SOAKED = (
    "promises",
    "engines",
    "test_etcd_faults.py",
    "test_etcd_load.py",
    "test_etcd_pressure.py",
    "test_patterns_faults.py",
    "test_simulation_disasters.py",
    "test_config_rewrites.py",
)
"""What scripts/soak runs besides all `thorough` tests."""


def pytest_configure(config: pytest.Config) -> None:
    """Let signals reach the processes that tests start. A shell's ``&`` and ``nohup`` ignore some, and children inherit that.

    The files of tests get the usual modes with any umask of the user: nodes refuse scripts that others can write to.
    """
    os.umask(0o022)
    short_commands.uses_processes = config.getoption("--real-commands")
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
        signal.signal(signal.SIGHUP, lambda *_: None)  # pytest outlives its terminal; no program inherits a handler.


@pytest.fixture(autouse=True, scope="session")
def leaked_sockets_are_closed() -> Iterator[None]:
    """Close a collected socket although its warning is an error. pyzmq would not, and its context could never end."""
    finalize = zmq.Socket.__del__

    def finalize_and_close(socket: zmq.Socket[bytes]) -> None:
        try:
            finalize(socket)
        except ResourceWarning:
            socket.close()
            raise

    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(zmq.Socket, "__del__", finalize_and_close)
        yield


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Collect the tests without garbage collections. They would scan the growing heap again and again, and free little."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.enable()


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Leave out the files of other shares. With ``-m fast`` or ``-m quick``, also those that have no such test.

    Importing all tests takes half as long as running the quick ones.
    """
    if not collection_path.is_relative_to(HERE) or collection_path == HERE:
        return None
    path = collection_path.relative_to(HERE)
    if config.option.markexpr == "fast" and not any(
        path.is_relative_to(each) or Path(each).is_relative_to(path) for each in FAST
    ):
        return True
    if not path.match("test_*.py"):
        return None
    share = share_of(path.as_posix())
    has_run = config.option.beyond_share is not None and share in (CORE, config.option.beyond_share)
    if has_run or config.option.share not in (None, share):
        return True
    if config.option.markexpr == "quick" and has_no_quick_test(collection_path.read_text()):
        return True
    return None


def has_no_quick_test(source: str) -> bool:
    """Return whether the source of a test file marks all its tests as too slow for ``scripts/test``."""
    marks_all = re.search(rf"^pytestmark = .*pytest\.mark\.({'|'.join(NOT_QUICK)})\b", source, re.MULTILINE)
    return marks_all is not None and "pytest.mark.quick" not in source


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark the tests that are fast, those that are quick, and those of the soak."""
    for item in items:
        if item.name == "runTest":  # Hypothesis runs a state machine, which takes seconds.
            item.add_marker(pytest.mark.long)
        if item.get_closest_marker("medium"):
            item.add_marker(pytest.mark.long)
        is_fast = any(item.path.is_relative_to(HERE / each) for each in FAST)
        if is_fast and item.get_closest_marker("processes") is None:
            item.add_marker(pytest.mark.fast)
        if not any(item.get_closest_marker(name) for name in NOT_QUICK):
            item.add_marker(pytest.mark.quick)
        elif item.get_closest_marker("processes"):
            # Their threads outlive them, so what they leave open is collected at random, and would fail another test.
            item.add_marker(pytest.mark.filterwarnings("default::ResourceWarning"))
        if item.get_closest_marker("thorough") or {*item.path.relative_to(HERE).parts} & {*SOAKED}:
            item.add_marker(pytest.mark.soak)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip a test that might outlast ``--finish-by``, before any of its fixtures starts."""
    node_logs.forget_deleted()
    finish_by = item.config.getoption("finish_by", None)
    if finish_by is not None and time.time() + timeout_s_of(item) > finish_by:
        pytest.skip("NOT RUN: out of time")


def timeout_s_of(item: pytest.Item) -> float:
    """Return after how many seconds pytest-timeout ends a test."""
    usual = item.config.getini("timeout")
    marker = item.get_closest_marker("timeout")
    if marker is None:
        return float(usual)
    return float(marker.args[0] if marker.args else marker.kwargs.get("timeout", usual))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Show the end of the nodes' logs for a failed test."""
    report = yield
    if report.failed:
        report.sections += node_logs.sections()
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Write the names of the skipped tests to the file ``ZRAFT_SKIPPED``, so that ``.ci/run`` can run them as root.

    Their parameters are left out, since those may differ in another checkout.
    """
    if path := os.environ.get("ZRAFT_SKIPPED"):
        names = {report.nodeid.partition("[")[0] for report in terminalreporter.stats.get("skipped", [])}
        Path(path).write_text("".join(f"{name}\n" for name in sorted(names)))


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--rewrite",
        action="store_true",
        help="write the scenarios of tests/raft and the transcripts of tests/screens into their files, instead of comparing; then read the diff",
    )
    parser.addoption("--commit", help="let tests/promises run the commands of this commit, to see a test fail there")
    parser.addoption(
        "--share", choices=(CORE, *SHARES), help="collect only the files of this share of tests/support/shares.py"
    )
    parser.addoption("--beyond-share", choices=SHARES, help="leave out the files of the core and of this share")
    parser.addoption(
        "--finish-by", type=float, metavar="TIME", help="skip each test whose timeout would end after this Unix time"
    )
    parser.addoption("--real-commands", action="store_true", help="start a process for each short command too")


@pytest.fixture(autouse=True, scope="module")
def short_collections() -> None:
    """Leave what pytest and earlier modules keep out of garbage collections, also of those that no test asks for.

    A collection stops all threads. On a busy host, one of the whole heap outlasts a lease or an election timeout.
    """
    gc.collect()
    gc.freeze()


@pytest.fixture
def rewrite(request: pytest.FixtureRequest) -> bool:
    """Whether golden files are to be written anew."""
    return bool(request.config.getoption("--rewrite"))
