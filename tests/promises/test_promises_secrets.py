"""Secrets stay out of the process list and of files that others can read, and a restore revives no key."""

import json
import re
import shlex
import shutil
import stat

import pytest

from tests.promises.promises_hosts import Host
from tests.promises.promises_joined import init, listen, members, on
from tests.support.awaiting import SOON_S, eventually
from tests.support.executables import write_script
from tests.support.linux_only import needs_proc
from tests.support.measuring import LIMIT_S
from tests.support.sandbox import ZRAFT, Sandbox
from zraft import config

pytestmark = [pytest.mark.processes, pytest.mark.timeout(2 * LIMIT_S)]


def shell(host: Host, line: str) -> str:
    return host.run("sh", "-ec", f'umask 022; zraft() {{ {shlex.join(ZRAFT)} "$@"; }}; {line}')


@needs_proc
def test_printed_join_line_puts_the_token_into_no_arguments(here: Host, place: Sandbox) -> None:
    """The job reads its standard input, which is not the pipe with the token."""
    job = "sh", "-c", 'cat > "input-$ZRAFT_NODE"; touch "read-$ZRAFT_NODE"; exec sleep 600'
    invitation = here.zraft("init", "--dir", "a", "--id", "a", *listen(), "--", *job)
    ((line, token),) = re.findall(r"^  (echo (\w+) \| zraft join - .*)$", invitation, re.MULTILINE)
    spy = write_script(place.path / "spy", f'cat /proc/[0-9]*/cmdline > arguments; exec {shlex.join(ZRAFT)} "$@"')
    typed = line.replace("zraft join", f"{spy} join").replace("tcp://HOST:PORT", f"{listen()[1]} --dir b --id b")
    assert "b has joined" in here.run("sh", given=typed)
    arguments = (place.path / "arguments").read_bytes()
    assert b"join\0-\0" in arguments and token.encode() not in arguments
    assert members(place) == {"a": "voter", "b": "voter"}
    on(here, "a").zraft("leader", "--transfer", "b")
    eventually("the job has read its input", (place.path / "read-b").exists, SOON_S)
    assert not (place.path / "input-b").read_text()
    assert "echo TOKEN | zraft join - --listen" in on(here, "a").zraft("token", "create")
    made = json.loads(on(here, "a").zraft("token", "create", "--json"))
    assert made["join_command"] == f"echo {made['token']} | zraft join - --listen tcp://HOST:PORT"


def test_redirected_secrets_are_private(here: Host, place: Sandbox) -> None:
    private = [
        f"init --id a {shlex.join(listen())}",
        "token create",
        "secret create -",
        "key create app --role read --output -",
        "snapshot save -",
        "kv export",
        "kv list --json",
        "job logs",
        "cluster logs",
        "events",
        "monitor --since 1h --speed 1000 --json",
    ]
    modes = {}
    for words in [*private, "kv list"]:
        shell(on(here, "a"), f"rm -f output; zraft {words} > output")
        modes[words] = stat.S_IMODE((place.path / "output").stat().st_mode)
    assert modes == dict.fromkeys(private, 0o600) | {"kv list": 0o644}


@pytest.mark.parametrize("keeps_secret", [True, False])
def test_restore_revives_no_key_and_its_command_renews_one(here: Host, place: Sandbox, keeps_secret: bool) -> None:
    init(here)
    old = on(here, "a")
    old.zraft("kv", "put", "--", "-a b/password", "hunter2")
    old.zraft("key", "create", "leaver", "--role", "write")
    old.zraft("key", "create", "app", "--role", "read", "--prefix", "-a b/")
    old.zraft("snapshot", "save", "night.snap")
    old.zraft("key", "revoke", "leaver")
    old.zraft("cluster", "down")
    here.zraft("init", "--dir", "new", *listen(), "--no-start")
    shutil.rmtree(place.path / "new/data")
    new = config.load(place.path / "new/cluster.yaml", env={})
    if keeps_secret:
        shutil.copy(config.load(place.path / "a/cluster.yaml", env={}).security.secret_file, new.security.secret_file)
    printed = here.zraft("snapshot", "restore", "night.snap", "--config", new.path, "--json")
    app, leaver = json.loads(printed)["dropped_keys"]
    assert (app["name"], leaver["name"]) == ("app", "leaver")
    on(here, "new").zraft("cluster", "up", "--detach")

    assert "created the key app (role read, prefix -a b/)" in shell(here, app["command"])
    assert "kept the key app" in shell(here, app["command"])
    assert here.zraft("kv", "get", "--config", "app.yaml", "--", "-a b/password") == "hunter2"
    # The holder of the revoked key knows all that is public about the new cluster.
    keys = [config.load(place.path / name, env={}).security.key for name in ("app.yaml", "leaver.yaml")]
    (place.path / "leaver.yaml").write_text((place.path / "app.yaml").read_text().replace(*map(json.dumps, keys)))
    here.zraft("kv", "get", "--config", "leaver.yaml", "--", "-a b/password", code=7)
