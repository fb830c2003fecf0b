"""The run directory, and how `zraft cluster up` prepares a cluster; no process is started."""

import errno
import os
import stat
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.executables import write_script
from tests.support.sandbox import path_of
from zraft import config, files
from zraft.cluster.launch import Launch, UpOptions, prepare
from zraft.cluster.run_directory import RunDirectory, lock_data, lock_files, packaged_scripts
from zraft.config.job.edit import JobEdit
from zraft.config.node_list import add_node
from zraft.errors import ConfigError
from zraft.job.flags import parse_flags


def never(question: str) -> bool:
    raise AssertionError(f"nothing should be asked: {question}")


def prepared(wish: UpOptions, confirm: Callable[[str], bool] = never, env: dict[str, str] | None = None) -> Launch:
    launch = prepare(wish, env or {}, confirm)
    launch.lock.release()
    return launch


def test_new_directory_is_complete_and_private(place: Path):
    launch = prepared(UpOptions(nodes=5, directory=place / "d"))
    assert [node.id for node in launch.settings.nodes] == ["n1", "n2", "n3", "n4", "n5"]
    assert stat.S_IMODE((place / "d").stat().st_mode) == 0o700
    assert stat.S_IMODE((place / "d/cluster.yaml").stat().st_mode) == 0o600
    assert {name for name in os.listdir(place / "d") if name != "supervisor.lock"} == {
        ".gitignore",
        "cluster.yaml",
        "data",
        "log",
        "run",
    }
    assert launch.settings.nodes[0].peer == f"ipc://{place}/d/run/n1.peer"
    assert launch.settings.storage.directory == f"{place}/d/data"
    assert launch.notes == ()


def test_new_directories_are_synced(place: Path, monkeypatch: pytest.MonkeyPatch):
    """Otherwise a power cut could remove a directory with all data, even if the log was synced."""
    synced: list[str] = []
    fsync = os.fsync

    def recorded(fd: int) -> None:
        synced.append(path_of(fd, place))
        fsync(fd)

    monkeypatch.setattr(files, "sync", recorded)
    settings = prepared(UpOptions(directory=place / "a/b/d")).settings
    assert {str(place), f"{place}/a", f"{place}/a/b", f"{place}/a/b/d"} <= set(synced)
    synced.clear()
    (place / "c.yaml").write_text(Path(settings.path).read_text().replace("directory: data", "directory: var/lib/z"))
    lock_data(config.load(place / "c.yaml", env={})).release()
    assert {str(place), f"{place}/var", f"{place}/var/lib"} <= set(synced)
    (place / "usual").mkdir()
    usual = (place / "usual").stat().st_mode
    assert [(place / name).stat().st_mode for name in ("a", "a/b", "var", "var/lib")] == [usual] * 4
    assert [stat.S_IMODE((place / name).stat().st_mode) for name in ("a/b/d", "var/lib/z")] == [0o700] * 2


def test_new_clusters_have_different_ids(place: Path):
    ids = {prepared(UpOptions(directory=place / name)).settings.cluster.id for name in "abcdef"}
    assert len(ids) == 6
    assert all(text is not None and len(text) == 16 and int(text, 16) >= 0 for text in ids)


def test_default_is_three_nodes(place: Path):
    assert len(prepared(UpOptions(directory=place / "d")).settings.nodes) == 3


def test_existing_directory_is_reused_with_note(place: Path):
    first = prepared(UpOptions(nodes=5, directory=place / "d"))
    (place / "d/data/n1").mkdir()
    again = prepared(UpOptions(directory=place / "d"))
    assert again.settings.cluster.id == first.settings.cluster.id
    assert again.notes == (f"using existing data of 5 nodes in {place}/d (--fresh starts over)",)


def test_other_number_of_nodes_is_refused(place: Path):
    prepared(UpOptions(nodes=3, directory=place / "d"))
    with pytest.raises(ConfigError, match=r"holds a cluster of 3.*--nodes 5 --fresh"):
        prepared(UpOptions(nodes=5, directory=place / "d"))
    prepared(UpOptions(nodes=3, directory=place / "d"))


@pytest.mark.parametrize("nodes", [0, -1, 10])
def test_invalid_number_of_nodes_is_refused(place: Path, nodes: int):
    with pytest.raises(ConfigError, match="1 to 9 nodes"):
        prepared(UpOptions(nodes=nodes, directory=place / "d"))
    assert not (place / "d").exists()


def test_even_number_of_nodes_gives_note(place: Path):
    launch = prepared(UpOptions(nodes=4, directory=place / "d"))
    assert len(launch.settings.nodes) == 4
    assert len(launch.notes) == 1
    assert launch.notes[0].endswith("4 nodes survive no more failures than 3; an odd number is better")


def fill(directory: Path) -> None:
    for name in ("n1", "n2"):
        (directory / "data" / name).mkdir()
        (directory / "data" / name / "segment").write_text("x")
        (directory / "log" / f"{name}.log").write_text("x")
    (directory / "log/n1.log.1").write_text("x")
    (directory / "log/supervisor.log").write_text("x")
    (directory / "data/n1.recovering").mkdir()  # A node without data does not start next to it.
    (directory / "data/n9.restoring").mkdir()
    (directory / "mine.txt").write_text("x")
    (directory / "data/mine").mkdir()


def test_fresh_deletes_only_files_of_zraft(place: Path):
    first = prepared(UpOptions(nodes=2, directory=place / "d"))
    fill(place / "d")
    asked: list[str] = []
    launch = prepared(UpOptions(nodes=5, directory=place / "d", fresh=True), lambda text: not asked.append(text))
    assert asked == [f"Delete the cluster in {place}/d with all its data?"]
    assert launch.settings.cluster.id != first.settings.cluster.id
    assert len(launch.settings.nodes) == 5
    left = {str(path.relative_to(place / "d")) for path in (place / "d").rglob("*")}
    left.remove("run/supervisor.sock.lock")  # Of the new cluster.
    assert left == {".gitignore", "cluster.yaml", "supervisor.lock", "data", "data/mine", "log", "run", "mine.txt"}


def test_fresh_names_what_it_drops_before_and_after(place: Path):
    job = parse_flags(None, None, None, None, job=["sleep", "9"], grace_s=2)
    prepared(UpOptions(nodes=5, directory=place / "d", edit=job), env={"PATH": os.defpath})
    asked = []
    launch = prepared(UpOptions(directory=place / "d", fresh=True), lambda text: not asked.append(text))
    for lost in ("the job", "grace_ms", "2 of the 5 nodes"):
        assert lost in asked[0]
        assert lost in str(launch.notes)


def test_fresh_does_not_name_a_job_that_is_given_again(place: Path):
    wish = UpOptions(directory=place / "d", edit=parse_flags(None, None, None, None, job=["sleep", "9"]), fresh=True)
    prepared(wish, env={"PATH": os.defpath})
    assert "dropped" not in str(prepared(wish, lambda text: True, env={"PATH": os.defpath}).notes)


def test_fresh_without_confirmation_deletes_nothing(place: Path):
    first = prepared(UpOptions(directory=place / "d"))
    fill(place / "d")
    with pytest.raises(ConfigError, match="nothing was deleted"):
        prepared(UpOptions(directory=place / "d", fresh=True), lambda text: False)
    assert prepared(UpOptions(directory=place / "d")).settings.cluster.id == first.settings.cluster.id
    assert (place / "d/data/n1/segment").exists()


def test_fresh_follows_no_symlink(place: Path):
    prepared(UpOptions(nodes=1, directory=place / "d"))
    (place / "precious").mkdir()
    (place / "precious/file").write_text("x")
    (place / "d/data/n1").symlink_to(place / "precious")
    prepared(UpOptions(nodes=1, directory=place / "d", fresh=True), lambda text: True)
    assert (place / "precious/file").exists()
    assert not (place / "d/data/n1").is_symlink()


def test_fresh_replaces_invalid_configuration(place: Path):
    prepared(UpOptions(nodes=1, directory=place / "d"))
    (place / "d/cluster.yaml").write_text("nodes: [")
    with pytest.raises(ConfigError, match=r"cluster\.yaml:2: not YAML"):
        prepared(UpOptions(directory=place / "d"))
    assert len(prepared(UpOptions(directory=place / "d", fresh=True), lambda text: True).settings.nodes) == 3


def test_fresh_in_new_directory_asks_no_question(place: Path):
    prepared(UpOptions(directory=place / "d", fresh=True))


def test_directory_with_other_files_is_refused(place: Path):
    (place / "photo.jpg").write_text("x")
    before = place.stat().st_mode
    with pytest.raises(ConfigError, match=r"photo\.jpg"):
        prepared(UpOptions(directory=place))
    assert place.stat().st_mode == before


def test_file_as_directory_is_refused(place: Path):
    (place / "d").write_text("x")
    with pytest.raises(ConfigError, match="cannot use this run directory"):
        prepared(UpOptions(directory=place / "d"))


def test_second_supervisor_is_refused(place: Path):
    held = prepare(UpOptions(directory=place / "d"), {}, never)
    with pytest.raises(ConfigError, match="already running"):
        prepare(UpOptions(directory=place / "d"), {}, never)
    held.lock.release()
    prepared(UpOptions(directory=place / "d"))


def test_second_supervisor_of_configuration_is_refused(place: Path):
    file = prepared(UpOptions(nodes=1, directory=place / "d")).settings.path
    held = prepare(UpOptions(file=Path(file)), {}, never)
    with pytest.raises(ConfigError, match="already running"):
        prepare(UpOptions(file=Path(file)), {}, never)
    held.lock.release()


@pytest.mark.parametrize("wish", [UpOptions(nodes=3, file=Path("x.yaml")), UpOptions(fresh=True, file=Path("x.yaml"))])
def test_run_directory_flags_with_configuration_are_refused(wish: UpOptions):
    with pytest.raises(ConfigError, match="is for a run directory"):
        prepared(wish)


def test_long_path_gets_short_socket_names(place: Path):
    deep = place / ("deep" * 30)
    node = prepared(UpOptions(nodes=1, directory=deep)).settings.nodes[0]
    assert len(node.peer.removeprefix("ipc://")) <= 100


def test_scripts_are_saved_for_next_start(place: Path):
    one, two = write_script(place / "one.sh"), write_script(place / "two.sh")
    first = prepared(UpOptions(directory=place / "d", edit=JobEdit(leader=one)))
    assert first.settings.hooks.leader == str(one)
    later = prepared(UpOptions(directory=place / "d", edit=JobEdit(leader=two, follower=one)))
    assert config.load(later.settings.path, env=later.environment).hooks.leader == str(two)
    hooks = prepared(UpOptions(directory=place / "d")).settings.hooks
    assert (hooks.leader, hooks.follower) == (str(two), str(one))


def test_scripts_for_a_configuration_file_are_not_saved(place: Path):
    """The file belongs to the user; a line names both scripts."""
    one, two = write_script(place / "one.sh"), write_script(place / "two.sh")
    file = Path(prepared(UpOptions(directory=place / "d", edit=JobEdit(leader=one))).settings.path)
    before = file.read_text()
    launch = prepared(UpOptions(file=file, edit=JobEdit(leader=two, follower=two)))
    assert launch.notes == (
        f"note: leader hook: {two}, for this start only; {file} names {one}",
        f"note: follower hook: {two}, for this start only; {file} names none",
    )
    assert prepared(UpOptions(file=file, edit=JobEdit(leader=one))).notes == ()
    assert file.read_text() == before


def test_scripts_that_cannot_be_saved_are_named(place: Path):
    one, two = write_script(place / "one.sh"), write_script(place / "two.sh")
    file = Path(prepared(UpOptions(directory=place / "d", edit=JobEdit(leader=one))).settings.path)
    text = file.read_text()
    file.write_text(text[: text.index("hooks:\n")] + f"hooks:\n  ? leader\n  : {one}\n")
    notes = prepared(UpOptions(directory=place / "d", edit=JobEdit(leader=two))).notes
    assert notes[0] == f"note: leader hook: {two}, for this start only; {file} names {one}"


def test_script_is_saved_with_absolute_path(place: Path, monkeypatch: pytest.MonkeyPatch):
    write_script(place / "one.sh")
    monkeypatch.chdir(place)
    prepared(UpOptions(directory=place / "d", edit=JobEdit(leader=Path("one.sh"))))
    assert prepared(UpOptions(directory=place / "d")).settings.hooks.leader == f"{place}/one.sh"


def missing(path: Path) -> str:
    return "there is no such file"


def not_executable(path: Path) -> str:
    path.write_text("#!/bin/sh\n")
    return "is not executable"


def writable_by_others(path: Path) -> str:
    write_script(path).chmod(0o777)
    return "is writable by every user"


@pytest.mark.parametrize("unfit", [missing, not_executable, writable_by_others])
def test_unusable_script_is_refused_before_any_write(place: Path, unfit: Callable[[Path], str]):
    path = place / "unfit.sh"
    why = unfit(path)
    for wish, env, name in (
        (UpOptions(directory=place / "d", edit=JobEdit(leader=path)), {}, "--leader-script"),
        (UpOptions(directory=place / "d", edit=JobEdit(follower=path)), {}, "--follower-script"),
        (UpOptions(directory=place / "d"), {"ZRAFT_HOOKS_LEADER": str(path)}, "ZRAFT_HOOKS_LEADER"),
        (UpOptions(directory=place / "d"), {"ZRAFT_SCRIPT_FOLLOWER_PATH": str(path)}, "ZRAFT_SCRIPT_FOLLOWER_PATH"),
    ):
        with pytest.raises(ConfigError) as raised:
            prepared(wish, env=env)
        (line,) = raised.value.mistakes
        assert line.startswith(f"{name}: {path}: ")
        assert why in line
    assert not (place / "d").exists()


def test_missing_script_of_configuration_is_refused(place: Path):
    path = write_script(place / "one.sh")
    file = prepared(UpOptions(directory=place / "d", edit=JobEdit(leader=path))).settings.path
    path.unlink()
    for wish in (UpOptions(directory=place / "d"), UpOptions(file=Path(file))):
        with pytest.raises(ConfigError, match=rf"^hooks\.leader: {path} \(in {file}\): there is no such file"):
            prepared(wish)


def test_invalid_fresh_cluster_keeps_old_one(place: Path):
    first = prepared(UpOptions(directory=place / "d"))
    with pytest.raises(ConfigError, match="--leader-script"):
        prepared(UpOptions(directory=place / "d", fresh=True, edit=JobEdit(leader=place / "none")))
    with pytest.raises(ConfigError, match="ZRAFT_LOG_LEVEL"):
        prepared(UpOptions(directory=place / "d", fresh=True), env={"ZRAFT_LOG_LEVEL": "LOUD"})
    assert prepared(UpOptions(directory=place / "d")).settings.cluster.id == first.settings.cluster.id


def test_invalid_variable_creates_no_directory(place: Path):
    with pytest.raises(ConfigError, match="ZRAFT_HEARTBEAT_INTERVAL_MS"):
        prepared(UpOptions(directory=place / "d"), env={"ZRAFT_HEARTBEAT_INTERVAL_MS": "often"})
    assert not (place / "d").exists()


def test_flag_overrides_both_script_variables(place: Path):
    one, two = write_script(place / "one.sh"), write_script(place / "two.sh")
    env = {"ZRAFT_SCRIPT_LEADER_PATH": str(two), "ZRAFT_HOOKS_LEADER": str(two)}
    launch = prepared(UpOptions(directory=place / "d", edit=JobEdit(leader=one)), env=env)
    assert config.load(launch.settings.path, env=launch.environment).hooks.leader == str(one)


def test_default_scripts_yield_to_environment(place: Path):
    ours, other = packaged_scripts(), write_script(place / "other.sh")
    launch = prepared(UpOptions(directory=place / "d"), env={"ZRAFT_SCRIPT_FOLLOWER_PATH": str(other)})
    hooks = config.load(launch.settings.path, env=launch.environment).hooks
    assert (hooks.leader, hooks.follower) == (ours["hooks.leader"], str(other))


def test_env_file_overrides_environment(place: Path):
    (place / "env").write_text("# mine\nexport ZRAFT_APP_NAME='from-file'\nX=1\n")
    launch = prepared(
        UpOptions(directory=place / "d", env_file=place / "env"), env={"ZRAFT_APP_NAME": "from-outside", "Y": "2"}
    )
    assert launch.settings.cluster.name == "from-file"
    assert (launch.environment["X"], launch.environment["Y"]) == ("1", "2")


def test_container_port_for_several_nodes_is_refused(place: Path):
    with pytest.raises(ConfigError, match="ZRAFT_CONTAINER_PORT: is the port of one node, but 3 would share it"):
        prepared(UpOptions(directory=place / "d"), env={"ZRAFT_CONTAINER_PORT": "9000"})


def test_invalid_env_file_is_refused(place: Path):
    (place / "env").write_text("not an assignment\n")
    with pytest.raises(ConfigError, match="env:1"):
        prepared(UpOptions(directory=place / "d", env_file=place / "env"))


def test_clear_deletes_added_and_removed_nodes(place: Path):
    directory = RunDirectory(place / "d")
    launch = prepared(UpOptions(nodes=3, directory=directory.path))
    add_node(launch.settings, "extra", {})
    for name in ("n1", "n12", "extra", "notes"):
        (directory.path / "data" / name).mkdir()
    (directory.path / "log" / "extra.log").write_text("")
    directory.clear()
    assert os.listdir(directory.path / "data") == ["notes"]
    assert os.listdir(directory.path / "log") == []
    assert not directory.file.exists()


def test_clear_deletes_configuration(place: Path):
    prepared(UpOptions(nodes=9, directory=place / "d"))
    directory = RunDirectory(place / "d")
    directory.clear()
    assert directory.nodes() == ()


def test_full_disk_is_reported_with_file(place: Path, monkeypatch: pytest.MonkeyPatch):
    def full(descriptor: int) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    (place / ".gitignore").touch()
    monkeypatch.setattr(os, "fsync", full)
    with pytest.raises(ConfigError) as refused:
        RunDirectory(place).create(1, JobEdit())
    assert str(refused.value) == (
        f"{place}: cannot create a cluster: No space left on device: {place}/cluster.yaml.draft"
    )


def test_down_knows_the_lock_of_each_supervisor(place: Path):
    for options in (UpOptions(directory=place / "d"), UpOptions(file=place / "d/cluster.yaml")):
        launch = prepared(options)
        assert launch.lock.path in lock_files(launch.settings)


def test_repeated_flag_changes_nothing_and_does_not_outlive_an_edit(place: Path):
    one, file = write_script(place / "one.sh"), place / "d/cluster.yaml"
    options = UpOptions(directory=place / "d", edit=JobEdit(leader=one))
    prepared(options)
    file.write_text(text := file.read_text().replace(f'"{one}"', f"{{run: {one}, env: {{A: b}}}}"))
    launch = prepared(options)
    assert (file.read_text(), launch.settings.hooks.leader.run) == (text, (str(one),))
    file.write_text(text.replace(str(one), "/usr/bin/true").replace("faults: enabled", "faults: disabled"))
    later = config.load(file, env=launch.environment)
    assert (later.hooks.leader.run[0], later.cluster.faults) == ("/usr/bin/true", "disabled")


def test_leader_mode_needs_a_script_and_is_kept(place: Path):
    with pytest.raises(ConfigError, match="--leader-mode: there is no leader hook"):
        prepared(UpOptions(directory=place / "d", edit=JobEdit(mode="service")))
    for scripts in (JobEdit(write_script(place / "one.sh"), mode="service"), JobEdit(mode="any")):
        prepared(UpOptions(directory=place / "d", edit=scripts))
        assert prepared(UpOptions(directory=place / "d")).settings.hooks.leader.mode == scripts.mode


def test_fresh_names_a_copy_of_each_edited_file(place: Path):
    file, texts = Path(prepared(UpOptions(directory=place / "d")).settings.path), {}
    for more in ("# mine\n", "limits: {key_bytes_max: 9}\n"):
        file.write_text(text := file.read_text() + more)
        (note,) = prepared(UpOptions(directory=place / "d", fresh=True), lambda _: True).notes
        texts[text] = Path(note.split()[-1])
    assert [copy.read_text() for copy in texts.values()] == [*texts]
