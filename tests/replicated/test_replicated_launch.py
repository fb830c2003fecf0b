"""``--machine``: the class is found, kept and tried, and a cluster whose class does not fit says so."""

import json
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support import ports
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from zraft import Client, config
from zraft.cluster.launch import UpOptions, prepare, stop
from zraft.config.machine_list import Choice
from zraft.errors import ConfigError
from zraft.supervisor.control import listens

TALLY = """
class Tally:
    n = 0
    def apply(self, command, at):
        self.n += 1
        return b"%d" % self.n
    def query(self, query):
        return b"first"
    def snapshot(self):
        return iter([b"%d" % self.n])
    def restore(self, chunks):
        self.n = int(b"".join(chunks) or 0)
    def describe(self, command):
        return "one more"
"""
NODES = "nodes:\n  - {id: n1, peer: ipc://p, client: ipc://c, events: ipc://e}\n"


@pytest.fixture
def here() -> Iterator[Cluster]:
    """Give a directory with ``tally.py``. As the installed command does, zraft does not search it by itself."""
    with temporary_cluster("zm-") as made:
        (made.place / "tally.py").write_text(TALLY)
        (made.place / "other").mkdir()
        made.command = [sys.executable, "-P", "-m", "zraft"]
        try:
            yield made
        finally:
            for file in made.place.glob("**/cluster.yaml"):
                if listens((settings := config.load(file)).supervisor.control):
                    stop(settings)


def elsewhere(here: Cluster) -> Cluster:
    """Return a terminal in another directory, which has a wrong ``tally.py``."""
    there = Cluster.at(here.place / "other")
    (there.place / "tally.py").write_text("raise SystemExit('the wrong file')")
    there.command, there.environment = here.command, here.environment | {"ZRAFT_DIR": str(here.directory)}
    return there


def count(directory: Path, name: str = "tally") -> bytes:
    with Client(directory / "cluster.yaml", timeout_s=30) as client:
        return client.command(name, b"x")


def ask(directory: Path) -> bytes:
    with Client(directory / "cluster.yaml", timeout_s=30) as client:
        return client.query("tally", b"")


@pytest.mark.parametrize(
    ("word", "machines", "directory"),
    [
        ("jobs:Jobs", {"jobs": "jobs:Jobs"}, "."),
        ("mail=jobs:Jobs", {"mail": "jobs:Jobs"}, "."),
        ("jobs.py:Jobs", {"jobs": "jobs:Jobs"}, "."),
        ("./jobs.py:Outer.Inner", {"inner": "jobs:Outer.Inner"}, "."),
        ("src/shop/cart.py:Cart", {"cart": "shop.cart:Cart"}, "src"),
        ("installed.module:Big", {"big": "installed.module:Big"}, None),
    ],
)
def test_forms_of_the_option(tmp_path: Path, monkeypatch, word: str, machines: dict, directory: str | None) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "src" / "shop").mkdir(parents=True)
    for name in ("jobs.py", "src/shop/__init__.py", "src/shop/cart.py"):
        (tmp_path / name).touch()
    assert Choice.of([word, word]) == (machines, (str(tmp_path / directory),) if directory else ())


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["jobs"], "must be MODULE:CLASS"),
        (["jobs.Jobs"], "must be MODULE:CLASS"),
        (["jobs:"], "must be MODULE:CLASS"),
        (["=jobs:Jobs"], "its name must be"),
        (["none.py:Jobs"], "there is no file"),
        (["a:Jobs", "b:Jobs"], "a:Jobs has the name jobs too"),
    ],
)
def test_wrong_forms_are_explained(words: list[str], said: str) -> None:
    with pytest.raises(ConfigError, match=said):
        Choice.of(words)


@pytest.mark.parametrize(
    "rest",
    [
        "",
        "machines: {}  # mine\nmodules:\n  path: []\n",
        "machines:  # mine\nlog: {level: INFO}\n",
        'machines: {old: "a:B"}  # mine\nmodules: {path: [lib]}\n',
        "machines:\n    # mine\n    old: a:B\n    jobs: a:B\nmodules:\n  path:\n    - lib\n    - /opt\nlog: {level: INFO}\n",
    ],
)
def test_the_choice_is_added_to_what_a_file_has(tmp_path: Path, rest: str) -> None:
    file = tmp_path / "run" / "cluster.yaml"
    before = config.load(file, text=NODES + rest, env={})
    text = Choice({"jobs": "jobs:Jobs", "no": "x:No"}, (str(tmp_path),)).written_in(file, NODES + rest)
    after = config.load(file, text=text, env={})
    assert after.machines == before.machines | {"jobs": "jobs:Jobs", "no": "x:No"}
    assert after.modules.path == (str(tmp_path), *before.modules.path)
    assert '[".."' in text, "relative, so that the project can be moved"
    assert text.count("# mine") == rest.count("# mine")


def test_fresh_says_which_machines_it_forgets(tmp_path: Path) -> None:
    def notes(choice: Choice) -> tuple[str, ...]:
        options = UpOptions(directory=tmp_path, fresh=True, machines=choice, tries_machines=False)
        prepared = prepare(options, {}, lambda _: True)
        prepared.lock.release()
        assert "ZRAFT_MACHINES" not in prepared.environment, "it would hide later edits of the file from a restart"
        return prepared.notes

    assert notes(Choice({"a": "m:A", "b": "m:B"})) == ()
    assert notes(Choice({"a": "m:A"})) == (
        "note: the new cluster lacks the state machine b; to have it, start with --machine b=m:B",
    )


@pytest.mark.processes
def test_the_choice_is_kept_for_all_commands_in_any_directory(here: Cluster) -> None:
    for name in ("random", "queue", "zmq", "difflib", "gzip"):
        (here.place / f"{name}.py").write_text(f"raise SystemExit('the user has a {name}.py')")
    here.run("cluster", "up", "-d", "--nodes", "1", "--machine", "tally:Tally")
    assert count(here.directory) == b"1"
    here.run("cluster", "down")
    there = elsewhere(here)
    assert "one more" in there.run("log", "show", str(here.directory / "data" / "n1")).stdout
    there.run("cluster", "up", "-d", "--machine", "second=../tally.py:Tally")
    there.run("cluster", "add")
    assert (count(here.directory), count(here.directory, "second")) == (b"2", b"1")
    there.run("snapshot", "save", "saved")
    there.run("cluster", "down")
    unnamed = there.run("snapshot", "restore", "saved", "--dir", "new", code=2, ZRAFT_DIR="none")
    assert "--machine second=MODULE:CLASS" in unnamed.stderr
    there.run("snapshot", "restore", "saved", "--dir", "new", "--nodes", "1")
    there.run("cluster", "up", "-d", "--dir", "new")
    assert count(there.place / "new") == b"3"


@pytest.mark.processes
@pytest.mark.parametrize(
    ("word", "text", "said"),
    [
        ("talli:Tally", TALLY, "PYTHONPATH, or start zraft there"),
        (
            "tally:Tally",
            "print('loading')\n1 / 0",
            "--machine tally:Tally: the module tally cannot be imported: ZeroDivisionError",
        ),
        ("tally:Tally", "import os; os._exit(3)", "tally:Tally: cannot be loaded: exit code 3"),
        ("queue:Tally", TALLY, "queue.py: zraft itself uses a module named queue; give yours another name"),
    ],
    ids=["missing", "raises", "exits", "hidden"],
)
def test_a_class_that_cannot_be_loaded_writes_nothing(here: Cluster, word: str, text: str, said: str) -> None:
    for name in ("tally.py", "queue.py"):
        (here.place / name).write_text(text)
    assert said in here.run("cluster", "up", "--machine", word, code=2).stderr
    assert not here.directory.exists()


@pytest.mark.processes
def test_a_configuration_finds_the_module_beside_it_and_is_not_changed(here: Cluster) -> None:
    (here.place / "test.py").write_text(TALLY)  # Python has a package of that name.
    file, text = here.place / "cluster.yaml", NODES + "machines: {tally: 'tally:Tally', test: 'test:Tally'}\n"
    file.write_text(text)
    there = elsewhere(here)
    (there.place / "lib").mkdir()
    (there.place / "lib" / "extra.py").write_text(TALLY)
    done = there.run("cluster", "up", "-d", "--config", str(file), "--machine", "extra=lib/extra.py:Tally")
    assert "machine extra: extra:Tally, for this start only" in done.stdout
    assert [count(here.place, name) for name in ("tally", "test", "extra")] == [b"1"] * 3
    assert file.read_text() == text


@pytest.mark.processes
def test_a_restart_takes_an_edit_and_stops_at_a_class_that_fails(here: Cluster) -> None:
    here.run("cluster", "up", "-d", "--machine", "tally:Tally")
    (here.place / "tally.py").write_text("def broken(:")
    for _ in range(2):
        said = here.run("cluster", "restart", code=3).stderr
        assert "SyntaxError" in said
        assert "; not restarted: n" in said
    states = {name: row["state"] for name, row in here.status().items()}
    assert sorted(states.values()) == ["failed", "running", "running"], "a repetition takes no second node down"
    (failed,) = [name for name, state in states.items() if state == "failed"]
    assert "SyntaxError" in here.run("cluster", "start", failed, code=3).stderr
    (here.place / "tally.py").write_text(TALLY.replace("first", "the second"))
    assert here.run("cluster", "restart").stdout.count("restarted") == 3
    assert ask(here.directory) == b"the second"


@pytest.mark.processes
def test_a_restart_stops_at_a_class_that_makes_another_state_of_the_log(here: Cluster) -> None:
    here.run("cluster", "up", "-d", "--machine", "tally:Tally")
    with Client(here.directory / "cluster.yaml", timeout_s=30) as client:
        client.command("tally", b"")
        (here.place / "tally.py").write_text(TALLY.replace("self.n += 1", "self.n += 100"))
        for _ in range(2):  # A script may try again.
            stopped = here.run("cluster", "restart", code=1)
            assert stopped.stdout.count("restarted") == 1 and "diverged in the state machine tally" in stopped.stderr
        assert client.command("tally", b"") == b"2"


@pytest.mark.processes
def test_a_start_fails_if_the_data_does_not_fit(here: Cluster) -> None:
    """The third node has no data, and would start."""
    here.environment["ZRAFT_STORAGE_SNAPSHOT_BYTES"] = "1024"
    here.run("cluster", "up", "-d", "--machine", "tally:Tally")
    with Client(here.directory / "cluster.yaml", timeout_s=30) as client:
        client.command("tally", b"x")
        newest = max(each.last_applied for each in client.status().values() if each)
        files = here.directory / "data" / "n1" / "snapshots"
        eventually(
            "n1 has a snapshot with that command",
            lambda: (
                client.kv.put("a", bytes(4096)) and any(int(each.name[:16]) > newest for each in files.glob("*.snap"))
            ),
        )
    here.run("cluster", "down")
    file = here.directory / "cluster.yaml"
    whole = file.read_text()
    (here.place / "tally.py").write_text(TALLY.replace("or 0)", "or 0); assert self.n == 0"))
    for text, words, said in (
        (whole.partition("machines:")[0], ["--detach"], "'tally'"),
        (whole, [], "tally.py, line"),
    ):
        file.write_text(text)
        shutil.rmtree(here.directory / "data" / "n3", ignore_errors=True)
        done = here.run("cluster", "up", *words, code=2)
        assert done.stderr.startswith(("zraft: n1: ", "zraft: n2: "))
        assert said in done.stderr
        assert "cluster ready" not in done.stdout
        assert not listens(config.load(file).supervisor.control)


@pytest.mark.processes
def test_init_takes_a_machine_and_join_finds_it_in_its_directory(here: Cluster) -> None:
    first, second = (f"tcp://127.0.0.1:{ports.free_ports_in_a_row(3)}" for _ in range(2))
    begun = here.run("init", "--id", "a", "--listen", first, "--machine", "tally:Tally", "--json")
    assert count(here.directory) == b"1"
    there = Cluster.at(here.place / "other")
    shutil.copy(here.place / "tally.py", there.place)
    there.run("join", json.loads(begun.stdout)["token"], "--id", "b", "--listen", second, "--no-start")
    joined = config.load(there.directory / "cluster.yaml", env={})
    assert (joined.machines, joined.modules.path) == ({"tally": "tally:Tally"}, (str(there.place),))


VARYING = """
import time, zraft

class Stamps(zraft.Replicated):
    last: float = 0

    @zraft.command
    def stamp(self, at: float = time.time()) -> None:
        self.last = at
"""


def test_class_that_a_leader_would_refuse_creates_no_cluster_but_stops_none(here: Cluster, monkeypatch) -> None:
    monkeypatch.chdir(here.place)
    (here.place / "stamps.py").write_text(VARYING)
    options = UpOptions(directory=here.directory, machines=Choice.of(["stamps:Stamps"]))
    with pytest.raises(ConfigError, match="stamps has a default that varies.*the command stamp may use it"):
        prepare(options, here.environment, lambda _: True)
    assert not here.directory.exists()
    prepare(UpOptions(directory=here.directory), here.environment, lambda _: True).lock.release()
    existing = prepare(options, here.environment, lambda _: True)
    existing.lock.release()
    assert any("has a default that varies" in note for note in existing.notes)
