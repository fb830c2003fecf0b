"""The README and the manual: their examples print what they show, and their links and lists are complete."""

import re
import subprocess
import sys
import sysconfig
from contextlib import nullcontext
from pathlib import Path

import pytest

from scripts.manual import command_reference
from tests.support.distributions import build
from tests.support.manual import INDEX, PAGE_OF, PAGES, ROOT, TEXT
from tests.support.reader import fits, reading
from zraft.cli.help import TOPICS, show
from zraft.client import Status
from zraft.hooks.programs import REASONS, VARIABLES

README = PAGES[0]
FOLLOWED = (
    "clusters backup upgrading run-a-job deploy health-checks hooks job-is-down coordination python"
    " watching commands catalog speed architecture"
)
"""These pages begin with a cluster of three, and the key `greeting`."""
ELSEWHERE = {"README", "tutorial", "containers", "hosts", "gateway"}
"""The last three need engines or hosts: see `tests/engines` and `tests/promises`."""


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build("wheel", tmp_path_factory.mktemp("wheel"))


@pytest.fixture(scope="module")
def installed(wheel: Path) -> Path:
    """Give the Python of a new environment with the wheel. The dependencies are those of the tests, so no index is needed."""
    python = wheel.parent / "venv" / "bin" / "python"
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", python.parents[1]], check=True)
    subprocess.run(
        [sys.executable, "-m", "pip", "--python", python, "install", "--no-deps", "--no-index", wheel], check=True
    )
    (packages,) = python.parents[1].glob("lib/*/site-packages")
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))
    where = subprocess.check_output([python, "-I", "-c", "import zraft; print(zraft.__file__)"], text=True)
    assert where.startswith(str(packages))
    return python


@pytest.mark.processes
def test_readme_works_from_a_wheel(installed: Path) -> None:
    with reading(installed, from_checkout=False) as reader:
        text = reader.localised(README.read_text())
        install, _, up = re.search(r"```sh\n(.*)", text)[1].rpartition(" && ")
        assert install == "scripts/setup && . .venv/bin/activate"  # test_setup.py has its tests.
        reader.type(f"{up} | grep -c '(5 nodes'", ["1"])
        page = re.search(r"http://[\d.:]+", text)[0]
        reader.type(
            f"curl -s --retry 30 --retry-delay 1 --retry-connrefused {page} | grep -o '<title>.*'",
            ["<title>zraft</title>"],
        )
        reader.type("zraft monitor --once | grep -c '^n[1-5] '", ["5"])
        reader.follow(README)
        reader.type(re.search(r"^zraft job remove .*", text, re.MULTILINE)[0], [])
        reader.type("zraft job logs -n 1", ["09:14:02 n1 | working"])


@pytest.mark.processes
def test_readme_table_works_from_top_to_bottom() -> None:
    """honcho, Swagger UI and the demo of nginx have tests of their own."""
    table = README.read_text().partition("## More features")[2].partition("\n## ")[0]
    lines = re.findall(r"\| `(.*zraft .*)` \|$", table, re.MULTILINE)
    assert len(lines) == 8
    with reading(Path(sys.executable), from_checkout=True) as reader:
        reader.type("zraft cluster up --nodes 5 --detach -- sleep 3600", [])
        reader.type("zraft leader --transfer n2", [])  # As after the README's failover.
        for line in lines:
            reader.type(line.replace("--logs", "--detach"), [])
        reader.type("zraft config show n1", [])  # The address of Swagger UI is that of n1's gateway.
        reader.type("zraft config show n1 --dir debug | grep -c 'log.level *DEBUG'", ["1"])
        reader.type("zraft cluster down --dir debug", [])


@pytest.mark.processes
def test_tutorial_works_from_a_wheel(installed: Path) -> None:
    """A gateway of the README's cluster is still up."""
    with reading(installed, from_checkout=False) as reader:
        reader.type(reader.localised("zraft cluster up --dir readme --nodes 1 --http --detach"), [])
        reader.follow(PAGE_OF["tutorial"])


@pytest.mark.processes
@pytest.mark.parametrize("name", FOLLOWED.split())
def test_page_prints_what_it_shows(name: str) -> None:
    with reading(Path(sys.executable), from_checkout=True) as reader:
        reader.type("zraft cluster up --nodes 3 --detach && zraft kv put greeting hello", [])
        reader.follow(PAGE_OF[name])


@pytest.mark.parametrize("page", [page for page in PAGES if page.stem != "changelog"], ids=lambda page: page.stem)
def test_no_start_depends_on_a_cluster_down(page: Path) -> None:
    """On a stopped cluster, ``cluster down`` exits with 3, so the start would be skipped."""
    assert not re.search("cluster down &&.*cluster up", page.read_text())


def test_each_page_with_a_transcript_is_followed() -> None:
    with_transcripts = {
        page.stem for page in PAGES if re.search("^```(console|pycon)$", page.read_text(), re.MULTILINE)
    }
    assert with_transcripts == {*FOLLOWED.split(), *ELSEWHERE}


@pytest.mark.parametrize(
    ("shown", "printed", "is_same"),
    [
        (["n3 leads term 1 (3 nodes, 1.2 s)"], "n1 leads term 2 (3 nodes, 10.0 s)\n", True),
        (["n3 leads term 1 (3 nodes, 1.2 s)"], "n1 leads term 2 (5 nodes, 10.0 s)\n", False),
        (["5"], "6\n", False),
        (["a"], "a\nb\n", False),
        (["a", "..."], "a\nb\n", True),
        (["a", "..."], "b\n", False),
    ],
)
def test_reader_ignores_only_what_varies(shown: list[str], printed: str, is_same: bool) -> None:
    assert fits(shown, printed) == is_same


def test_readme_has_commands_for_hosts_and_compose_that_their_pages_run() -> None:
    shown = re.findall(r"^(\w\$ .*?)(?: +#.*)?$|`(docker .*?)`", README.read_text(), re.MULTILINE)
    pages = "".join(PAGE_OF[page].read_text() for page in ("hosts", "containers", "floating-ip"))
    assert shown and all("".join(each) in pages for each in shown)


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
def test_relative_links_exist(page: Path) -> None:
    links = re.findall(r"\]\((?!https?:)([^)#]*)(?:#([^)]*))?\)", page.read_text())
    for link, anchor in links:
        target = page.parent / link if link else page
        assert target.exists()
        if anchor:
            headings = re.findall(r"^#+ (.*)$", target.read_text(), re.MULTILINE)
            assert anchor in [re.sub(r"[^\w -]", "", each).lower().replace(" ", "-") for each in headings], link


def test_each_variable_of_scripts_and_commands_is_in_a_table() -> None:
    """The code sets them as keys of dicts. So are all reasons of a run."""
    files = [
        *(ROOT / "zraft" / "hooks").rglob("*.py"),
        *(ROOT / "zraft" / "cli").glob("*watch.py"),
        ROOT / "zraft/cli/kv/follow.py",
    ]
    variables = {name for file in files for name in re.findall(r'"(ZRAFT_\w+)":', file.read_text())}
    assert variables >= {*VARIABLES, "ZRAFT_KEY"}
    in_tables = re.findall(r"`(\w+)`", "\n".join(line for line in TEXT.splitlines() if line.startswith("|")))
    assert {*variables, *REASONS} - {*in_tables} == set()


def test_command_reference_is_not_stale() -> None:
    assert command_reference.PAGE.read_text() == command_reference.page(), "run scripts/manual/command_reference.py"


def test_help_lists_and_prints_every_page(capfd: pytest.CaptureFixture[str]) -> None:
    assert sorted(TOPICS) == sorted(["configuration", *PAGE_OF])
    show()
    listed = capfd.readouterr().out
    assert max(map(len, listed.splitlines())) <= 80
    assert re.findall(r"^(\w+):$", listed, re.MULTILINE) == [
        "Start",
        "Jobs",
        "Operate",
        "Python",
        "Reference",
        "Develop",
    ]
    in_index = re.findall(r"\[([\w-]+)\]\(", INDEX.read_text())
    assert re.findall(r"^  (\S+) +\S", listed, re.MULTILINE) == in_index
    for page in PAGE_OF.values():
        show([page.stem])
        assert capfd.readouterr().out == page.read_text()


def test_first_test_of_a_contributor_lacks_only_the_new_field() -> None:
    exec(re.search(r"```py\n(.*?)```", PAGE_OF["contributing"].read_text(), re.DOTALL)[1], names := {})
    (test,) = (each for name, each in names.items() if name.startswith("test_"))
    with nullcontext() if hasattr(Status, "peer_count") else pytest.raises(AttributeError, match="peer_count"):
        test()
