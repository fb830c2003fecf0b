"""``zraft key``, and the file that it writes."""

import json
import os
import shutil
import stat
from pathlib import Path

import pytest

from tests.keys.keyed_cluster import KeyedCluster
from tests.support.manual import ROOT
from zraft import Client, config
from zraft.admin.key_file import create_key_file, send_key_file
from zraft.client.keys import KeysClient
from zraft.errors import AccessDenied, ConfigError, InvalidRequest, OutcomeUnknown, Unavailable
from zraft.keys import new_pair

pytestmark = pytest.mark.processes


def names(cluster: KeyedCluster) -> set[str]:
    return {key.name for key in cluster.admin.keys.list()}


def test_example_of_the_manual(cluster: KeyedCluster) -> None:
    section = (ROOT / "zraft/docs/operate/security.md").read_text().partition("## Client keys")[2]
    lines = section.partition("```sh\n")[2].partition("```")[0].splitlines()
    printed = [
        cluster.run(*line.partition("#")[0].split()[1:], code=7 if "exit code 7" in line else 0) for line in lines
    ]
    assert printed[0].stdout == "created the key app (role write, prefix app/) in app.yaml\n"
    assert printed[-2].stdout.splitlines()[1].split()[:3] == ["app", "write", "app/"]
    assert cluster.admin.kv.get("app/colour") == b"blue" and "app" not in names(cluster)
    assert "revoked" in cluster.run("kv", "get", "app/colour", "--config", "app.yaml", code=7).stderr
    assert "no key app" in cluster.run("key", "revoke", "app", code=1).stderr


def test_file_is_private_and_works_elsewhere(cluster: KeyedCluster, tmp_path: Path) -> None:
    prefix = 'é"\n#/'
    words = ("key", "create", "far", "--role", "write", "--prefix", prefix, "--output", "f.yaml", "--json")
    made, file = json.loads(cluster.run(*words).stdout), cluster.place / "f.yaml"
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert str(cluster.place) not in file.read_text() and cluster.secret.secret not in file.read_text()
    moved = config.load(shutil.move(file, tmp_path), env={})
    assert (moved.cluster.name, moved.cluster_id, moved.warnings) == ("keyed", cluster.config.cluster_id, ())
    assert not moved.initial_voters, "no node can begin a cluster from it"
    with Client(moved, timeout_s=45) as client:
        client.kv.put(f"{prefix}a", b"")
    cluster.pair("join", lasts_s=600)
    listed = json.loads(cluster.run("key", "list", "--json").stdout)
    assert made.pop("file") == "f.yaml" and made in listed and "join" not in {key["role"] for key in listed}


def test_key_goes_to_standard_output_and_nothing_else_does(cluster: KeyedCluster, tmp_path: Path) -> None:
    words = ("key", "create", "piped", "--role", "read", "--output", "-")
    done = cluster.run(*words, "--json")
    assert json.loads(done.stderr)["name"] == "piped" and not (cluster.place / "-").exists()
    with Client(config.load(tmp_path / "k.yaml", text=done.stdout, env={}), timeout_s=45) as client:
        assert client.kv.get("none") is None
    assert cluster.run(*words, "--keep", code=2).stdout == ""


def test_key_that_its_pipe_does_not_take_is_revoked(cluster: KeyedCluster, tmp_path: Path) -> None:
    reader, writer = os.pipe()
    os.close(reader)
    os.set_inheritable(writer, True)
    (tmp_path / "pipe").symlink_to(f"/proc/self/fd/{writer}")
    with pytest.raises(ConfigError, match="Broken pipe"):
        send_key_file(cluster.config, tmp_path / "pipe", "unheard", "read", timeout_s=45)
    os.close(writer)
    assert "unheard" not in names(cluster)


def test_link_leads_to_the_new_file_and_stays_after_a_refusal(cluster: KeyedCluster, tmp_path: Path) -> None:
    link, taken = tmp_path / "link", cluster.file("read").stem
    link.symlink_to("k.yaml")
    with pytest.raises(InvalidRequest):
        create_key_file(cluster.config, link, taken, "read", timeout_s=45)
    assert list(tmp_path.iterdir()) == [link]
    create_key_file(cluster.config, link, "linked", "read", timeout_s=45)
    assert link.is_symlink() and config.load(tmp_path / "k.yaml", env={}).security.key


def test_lock_and_status_work_with_a_key_file(cluster: KeyedCluster) -> None:
    words = ("--ttl", "30", "--config", str(cluster.file("write", b"app/")), "--", "echo", "hi")
    assert cluster.run("lock", "app/job", *words).stdout == "hi\n"
    assert "goes beyond" in cluster.run("lock", "job", *words, code=125).stderr
    monitor = ("--config", str(cluster.file("monitor")))
    assert "Leader: " in cluster.run("status", *monitor).stdout
    assert "needs the role admin" in cluster.run("snapshot", "save", "x.snap", *monitor, code=7).stderr


def test_no_file_is_overwritten_and_none_is_left_without_its_key(cluster: KeyedCluster, tmp_path: Path) -> None:
    taken, free, notes = cluster.file("read"), tmp_path / "free.yaml", tmp_path / "notes.yaml"
    shutil.copy(cluster.config.path, notes)
    before = names(cluster), taken.read_text(), notes.read_text()
    for kind, words, path, name, options in (
        (ConfigError, "exists", taken, "other", {}),
        (ConfigError, "has the key", taken, "other", {"keep": True}),
        (ConfigError, "has the key", taken, taken.stem, {"keep": True, "prefix": b"p"}),
        (ConfigError, "no key of this cluster", notes, "other", {"keep": True}),
        (ConfigError, "no directory", tmp_path / "no" / "k.yaml", "other", {}),
        (InvalidRequest, "already", free, taken.stem, {}),
        (InvalidRequest, "already", free, taken.stem, {"keep": True}),
        (InvalidRequest, "no name", free, "a/b", {}),
    ):
        with pytest.raises(kind, match=words):
            create_key_file(cluster.config, path, name, "read", timeout_s=45, **options)
    with pytest.raises(AccessDenied):
        create_key_file(config.load(taken), free, "other", "read", timeout_s=45)
    assert (names(cluster), taken.read_text(), notes.read_text()) == before and list(tmp_path.iterdir()) == [notes]


def test_keep_repeats_harmlessly_and_never_revives_a_revoked_key(cluster: KeyedCluster, tmp_path: Path) -> None:
    def create() -> tuple[str, bool]:
        key, is_new = create_key_file(cluster.config, tmp_path / "k.yaml", "kept", "read", keep=True, timeout_s=45)
        return key.public, is_new

    first, is_new = create()
    text = (tmp_path / "k.yaml").read_text()
    assert is_new and create() == (first, False) and (tmp_path / "k.yaml").read_text() == text
    for present, outdated in (
        (cluster.secret.public, new_pair().public),
        (f"{cluster.config.cluster_id:016x}", "f" * 16),
        ('id: "n2"', 'id: "gone"'),
        (cluster.config.node("n2").client, "tcp://127.0.33.9:1"),
    ):
        (tmp_path / "k.yaml").write_text(text.replace(present, outdated))
        assert create() == (first, False) and (tmp_path / "k.yaml").read_text() == text
    cluster.admin.keys.revoke("kept")
    (tmp_path / "k.yaml").write_text(text.replace(cluster.secret.public, new_pair().public))
    with pytest.raises(ConfigError, match="no key of this cluster"):
        create()
    (tmp_path / "k.yaml").write_text("\ufeff" + text.replace("\n", " \r\n"))
    second, is_new = create()
    assert is_new and second != first and create() == (second, False)


@pytest.mark.parametrize("error", [OutcomeUnknown, Unavailable])
def test_file_stays_only_if_its_key_may_be_registered(
    cluster: KeyedCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: type[Exception]
) -> None:
    def fail(*arguments: object, **options: object) -> None:
        raise error("no answer")

    file, name = tmp_path / "k.yaml", error.__name__
    with monkeypatch.context() as patched, pytest.raises(error):
        patched.setattr(KeysClient, "add", fail)
        create_key_file(cluster.config, file, name, "read", timeout_s=45)
    assert file.exists() == (error is OutcomeUnknown)
    assert create_key_file(cluster.config, file, name, "read", keep=True, timeout_s=45)[1]


@pytest.mark.parametrize("words", [("create", "a", "--role", "read"), ("list",), ("revoke", "a")])
def test_cluster_without_a_secret_has_no_keys(cluster: KeyedCluster, words: tuple[str, ...]) -> None:
    refused = cluster.run("key", *words, "--config", str(ROOT / "config/cluster.yaml"), code=2)
    assert "security.secret_file" in refused.stderr and not (cluster.place / "a.yaml").exists()


def test_key_that_only_reads_a_prefix_exports_the_time_left(cluster: KeyedCluster) -> None:
    cluster.run("kv", "put", "app/session", "1", "--ttl", "500")
    done = cluster.run("kv", "export", "app/session", "--config", str(cluster.file("read", b"app/")))
    assert 400_000 < json.loads(done.stdout)[0]["ttl_ms"] <= 500_000
