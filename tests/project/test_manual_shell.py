"""The examples for the shell that `reader` cannot follow, because they ask or never end, work as written."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.request import urlopen

import pytest

from tests.support.awaiting import eventually
from tests.support.executables import write_script
from tests.support.manual import ROOT, TEXT, blocks, environment
from zraft import config
from zraft.config.schema import Hooks

PROVEN = (
    "zraft cluster up --nodes 5",
    "scripts/test",
    "zraft job remove && zraft job set",
    "# job.sh",
    "zraft leader --watch",
    "--detach --machine jobs:Jobs",
    "python producer.py",
    "zraft machine list",
    "# without downtime",
    "zraft cluster restart n1",
    "python app.py",
    "python customers.py",
    "zraft simulate",
    "zraft key create app --role write --prefix app/",
    "zraft cluster recover",
    "zraft secret add",
    "--nodes 3 --http",
    "curl -s http",
    "/kv/app/colour",
    "zraft init --name",
    "kv put motto",
    "cp leader follower check state.sh",
    "zraft member remove c",
    "zraft token revoke",
    "a$ zraft cluster restart",
    "ETCDCTL_ENDPOINTS",
    "10.0.0.3:7100 --floating-ip",
    "service redis-server",
    "zraft member remove b",
    "# check-copy.sh",
    "service.sh",
    "pauses about",
    "zraft member drain",
    "$(date +%F).snap",
    "zraft status --strict",
    "sudo systemctl",
    "sudo journalctl",
    "a$ zraft job set -- python3 job.py",
    "# start-redis.sh",
    "# stop-redis.sh",
    "chmod +x start-redis.sh",
    "# start-nginx.sh",
    "# stop-nginx.sh",
    "chmod +x start-nginx.sh",
    "# power-off.sh",
    "# ipmi-password.sh",
    "--power-off-script",
)
"""What tells the blocks `sh` apart. Each is run here, or by another test that reads its page."""
WAIT_S = 30


@pytest.fixture
def place(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Give a directory without a cluster, and a `zraft` on the path."""
    here = tmp_path_factory.mktemp("z")
    program = here / "bin" / "zraft"
    program.parent.mkdir()
    write_script(program, f'exec {sys.executable} -m zraft "$@"')
    return here


def test_every_example_for_the_shell_is_run_by_a_test() -> None:
    """Those for Kubernetes need a cluster: `tests/engines` runs what it can, and their page says what is untested."""
    for block in (each for each in blocks("sh") if "kubectl" not in each):
        assert sum(mark in block for mark in PROVEN) == 1, f"no test, or more than one, runs this:\n{block}"


@pytest.mark.processes
def test_the_command_that_follows_the_leader(place: Path, run: Callable[..., str]) -> None:
    (command,) = [block for block in blocks("sh") if "zraft leader --watch" in block]
    run("zraft cluster up --nodes 3 --detach")
    watch = subprocess.Popen(
        ["sh", "-c", f"exec {command}"], cwd=place, env=environment(place), stdout=subprocess.PIPE, text=True
    )
    try:
        assert watch.stdout is not None
        told, echoed = watch.stdout.readline(), watch.stdout.readline()
        found = re.fullmatch(r"(n\d leads term \d+) \((ipc://.+)\)\n", told)
        assert found is not None
        assert echoed == f"{found[1]}, clients reach it at {found[2]}\n"
        watch.send_signal(signal.SIGINT)
        assert watch.wait(20) == 130
    finally:
        watch.kill()
        watch.communicate()
        run("zraft cluster down")


def test_what_the_configuration_says_of_hooks_can_be_read(tmp_path: Path) -> None:
    shown = [block for block in blocks("yaml") if "hooks:" in block]
    node = 'nodes:\n- {id: n1, peer: "tcp://127.0.0.1:1", client: "tcp://127.0.0.1:2", events: "tcp://127.0.0.1:3"}\n'
    examples = re.findall(r"^\| `[a-z-]+/`: .*?\| `(\{.*?\})`", TEXT, re.MULTILINE)
    assert len(examples) == 2
    for text in (*shown, *(f"hooks: {{leader: {each}, follower: f}}\n" for each in examples)):
        assert config.load(tmp_path / "cluster.yaml", text=text + node, env={}).hooks != Hooks()
    leads = [each.split("[")[1].split(",")[0] for each in examples]
    assert all((ROOT / "scripts" / "examples" / lead).is_file() for lead in leads)


@pytest.fixture
def run(place: Path) -> Callable[..., str]:
    """Give what runs a line in the shell, checks its exit code and returns what it prints."""

    def run(line: str, *, code: int = 0, within_s: float = WAIT_S) -> str:
        done = subprocess.run(
            ["sh", "-c", line],
            cwd=place, env=environment(place), capture_output=True, text=True, timeout=within_s, check=False,
        )  # fmt: skip
        assert done.returncode == code, (line, done)
        return done.stdout

    return run


@contextmanager
def cluster_of(count: int, run: Callable[..., str]) -> Iterator[None]:
    """Have so many nodes run meanwhile."""
    run(f"zraft cluster up --nodes {count} --detach")
    try:
        yield
    finally:
        run("zraft cluster down")


@pytest.mark.processes
def test_a_quorum_that_is_lost(place: Path, run: Callable[..., str]) -> None:
    """The steps of the manual for a cluster on one host. `test_promises_disasters` has those for several."""
    steps = "cluster down", "log verify .zraft/data/n1", "cluster recover", "cluster up --detach", "cluster add 2"
    told = {}
    with cluster_of(3, run):
        run("zraft kv put greeting hello")
        for line in (f"zraft {each}" for each in steps):
            told[line.split("#")[0].split()[2]] = run_and_type(place, line, cluster_id(place))
            if "cluster down" in line:
                for node in ("n2", "n3"):
                    (place / ".zraft" / "data" / node).rename(place / f"gone-{node}")
        assert told["verify"].endswith("no damage found\n")
        assert "that only n2, n3 had" in told["recover"]
        assert run("zraft kv get greeting") == "hello"
        assert int(run("zraft kv put greeting again")) > 1_000_000
        rows = [line.split()[:2] for line in run("zraft member list").splitlines()[1:]]
        assert [role for _, role in rows] == ["voter"] * 3


@pytest.mark.processes
def test_a_page_beside_each_node(run: Callable[..., str]) -> None:
    """The page is where the comment says."""
    (example,) = [block for block in blocks("sh") if "--nodes 3 --http" in block]
    install, start = example.splitlines()
    assert install.startswith("pip install '.[gateway]' ")  # CI installs it so.
    command, _, address = start.partition("# then open ")

    def shown() -> bool:
        with suppress(OSError), urlopen(address, timeout=5) as answer:
            return b"<title>" in answer.read()
        return False

    run(f"{command.strip()} --detach")
    try:
        eventually("the page is there", shown)
    finally:
        run("zraft cluster down")


def cluster_id(place: Path) -> str:
    found = re.search(r'id: "([0-9a-f]{16})"', (place / ".zraft" / "cluster.yaml").read_text())
    assert found is not None
    return found[1]


def run_and_type(place: Path, line: str, answer: str) -> str:
    """Run a line in a terminal in which somebody types `answer`; return what it prints."""
    ours, theirs = os.openpty()
    try:
        os.write(ours, f"{answer}\n".encode())
        done = subprocess.run(
            ["sh", "-c", line],
            cwd=place, env=environment(place), stdin=theirs, capture_output=True, text=True, timeout=90, check=False,
        )  # fmt: skip
    finally:
        os.close(theirs)
        os.close(ours)
    assert done.returncode == 0, (line, done)
    return done.stdout
