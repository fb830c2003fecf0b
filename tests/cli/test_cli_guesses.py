"""What people type without reading the manual works, or gets advice that does no harm."""

import io

import pytest
import typer

from tests.cli.transcript import all_commands
from tests.support.ports import free_ports_in_a_row
from zraft import Client, __version__
from zraft.cli import commands
from zraft.cli.common.aliases import expanded
from zraft.cluster.fresh_losses import losses
from zraft.cluster.run_directory import RunDirectory
from zraft.config.job.edit import JobEdit
from zraft.errors import ConfigError


@pytest.fixture(autouse=True)
def _nowhere(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("ZRAFT_CONFIG", "ZRAFT_DIR"):
        monkeypatch.delenv(name, raising=False)


def refusal(line):
    with pytest.raises(ConfigError) as raised:
        commands.run(line.split())
    return str(raised.value)


@pytest.mark.parametrize(
    ("line", "beginning"),
    [
        ("up --http -h", "Usage: zraft cluster up "),
        ("down -h", "Usage: zraft cluster down "),
        ("ps -h", "Usage: zraft cluster status "),
        ("logs -h", "Usage: zraft cluster logs "),
        ("kv ls -h", "Usage: zraft kv list "),
        ("kv del -h", "Usage: zraft kv delete "),
        ("version", f"zraft {__version__}\n"),
        ("-V", f"zraft {__version__}\n"),
    ],
)
def test_alias_runs_its_command(line, beginning, capsys):
    assert commands.run(line.split()) == 0
    assert capsys.readouterr().out.startswith(beginning)


def test_only_the_command_is_replaced():
    assert expanded(["kv", "del", "up"]) == ["kv", "delete", "up"]
    assert expanded(["kv", "put", "kv", "ls"]) == ["kv", "put", "kv", "ls"]


def test_every_nodes_option_has_its_letter():
    found = {
        path: each.opts
        for path, command in all_commands(typer.main.get_command(commands.app), "zraft")
        for each in command.params
        if "--nodes" in each.opts
    }
    assert found == {path: ["--nodes", "-n"] for path in {*found, "zraft cluster up"}}


@pytest.mark.parametrize("line", ["up -x 5", "init -x", "-x", "kv -x", "once a -x", "lock -Z a true", "up -h sh -x"])
def test_no_advice_makes_a_flag_the_job(line):
    assert "-- -" not in refusal(line)


def test_job_that_begins_with_a_dash_is_refused(tmp_path):
    assert "options of zraft go before --" in refusal("up -n 99 -- -n 5")
    assert not (tmp_path / ".zraft").exists()


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("cluster up sh job.sh", "zraft cluster up -- sh job.sh;"),
        ("up -dn 5 --http sh -e job.sh", "zraft cluster up -dn 5 --http 2379 -- sh -e job.sh;"),
        ("up sh job.sh --detach", "a job goes last, after --"),
        ("up 5", "a job goes last, after --"),
        ("--dir d up", "zraft up --dir d;"),
    ],
)
def test_misplaced_words_get_advice(line, advice):
    assert advice in refusal(line)


def test_wrong_value_is_not_taken_for_a_job():
    assert "job" not in refusal("up -n sh")


def test_client_takes_a_run_directory(tmp_path):
    (tmp_path / ".zraft").mkdir(mode=0o700)
    RunDirectory(tmp_path / ".zraft").create(1, JobEdit())
    with Client(".zraft", node="n1") as client:
        assert client.limits is not None


@pytest.mark.parametrize("path", [None, ".zraft", ".zraft/cluster.yaml", "other", "."])
def test_client_without_a_cluster_says_how_to_start_one(path):
    with pytest.raises(ConfigError, match="zraft cluster up"):
        Client(path)


def test_tab_completes_the_options_of_an_alias(capsys):
    commands.run(["completion", "bash"])
    assert "['zraft up']='--nodes " in capsys.readouterr().out


def test_fresh_names_the_gateways_only_if_they_go(tmp_path):
    plain = "nodes:\n- id: n1\n  peer: ipc://p\n  client: ipc://c\n  events: ipc://e\n"
    with_gateway = plain + "  http: http://127.0.0.1:2379\n"
    file = tmp_path / "cluster.yaml"
    file.write_text(with_gateway)
    assert losses(file, plain) == ["the gateways (--http)"]
    assert losses(file, with_gateway) == []


def test_token_from_standard_input_may_follow_the_dashes(monkeypatch):
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"no token\n")))
    assert refusal(f"join --listen tcp://127.0.0.1:{free_ports_in_a_row(3)} -- -").startswith("standard input: ")


def test_node_whose_name_begins_with_a_dash_may_follow_the_dashes(tmp_path):
    RunDirectory(tmp_path).create(1, JobEdit())
    assert "there is no node '-a'" in refusal("status --dir . --timeout 0.01 -- -a")
