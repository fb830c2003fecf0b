"""`zraft lock` in the place of flock(1), and what every `-- CMD` inherits."""

import os
import shlex
import subprocess
from pathlib import Path

import pytest

from tests.support.awaiting import PATIENCE_S, alive, eventually
from tests.support.cluster_rig import Cluster
from tests.support.executables import write_program
from tests.support.sandbox import ZRAFT
from zraft import Client

pytestmark = pytest.mark.processes
SHOWS = """\
#!/bin/sh
umask
cat /proc/$$/limits
tr '\\0' '\\n' </proc/$$/environ | grep -v -e ^ZRAFT_ -e ^PYTHONPATH= | sort
ls /proc/self/fd
cat <&7
echo done
"""
UNUSUAL = "umask 027; ulimit -Sn 200; exec 7<seven; exec env -i --ignore-signal=HUP,USR2 --block-signal=USR1,WINCH"


def shell(app: Cluster, line: str, place: Path | None = None) -> subprocess.Popen[str]:
    """Start a line of the shell, in which `ZRAFT` stands for the command, after the variables that it needs."""
    variables = f"ZRAFT_DIR={app.directory} PYTHONPATH={app.environment.get('PYTHONPATH', '')}"
    line = line.replace("ZRAFT ", f"{variables} {shlex.join(ZRAFT)} ")
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    return app.adopt(subprocess.Popen(["sh", "-c", line], cwd=place or app.place, **options))


def run(app: Cluster, line: str, place: Path | None = None) -> tuple[int, str]:
    process = shell(app, line, place)
    shown, _ = process.communicate(timeout=PATIENCE_S)
    return process.returncode, shown


@pytest.mark.parametrize("words", ["lock job", "fence job 1", "leader --watch", "kv watch k --from-revision {}"])
def test_command_inherits_what_it_would_without_zraft(client: Client, app: Cluster, tmp_path: Path, words: str):
    """The script has no first line for zraft. The signals are read from grep, since a shell clears its mask."""
    words = words.format(client.kv.put("k", b""))
    (tmp_path / "seven").write_text("from seven\n")
    write_program(tmp_path / "plain", SHOWS)
    write_program(tmp_path / "bare", SHOWS.partition("\n")[2])
    signals = "grep -E -o '^Sig(Ign|Blk).*' /proc/self/status"
    for without, command, locale in [("./plain", "./bare", ""), (signals, signals, "LC_CTYPE=C")]:
        expected = run(app, f"{UNUSUAL} {locale} {without}", tmp_path)[1].splitlines(keepends=True)
        with shell(app, f"{UNUSUAL} {locale} ZRAFT {words} -- {command}", tmp_path) as process:
            if words.startswith("leader"):
                assert " leads term " in process.stdout.readline()
            shown = [process.stdout.readline() for _ in expected]
            process.terminate()
        assert shown == expected


def test_locale_that_was_given_stays(client: Client, app: Cluster) -> None:
    assert run(app, "env -i LC_CTYPE=C ZRAFT lock job -- printenv LC_CTYPE") == (0, "C\n")


def test_closed_streams_stay_closed(client: Client, app: Cluster, tmp_path: Path) -> None:
    asks = "for n in 0 1 2; do [ -e /proc/$$/fd/$n ] && exit $((n + 10)); done; exit 7"
    assert run(app, f"ZRAFT lock job -- sh -c '{asks}' <&- >&- 2>&-") == (7, "")


def test_ignored_sigchld_does_not_hide_the_end(client: Client, app: Cluster) -> None:
    assert run(app, "env --ignore-signal=CHLD ZRAFT lock job --ttl 600 -- sh -c 'exit 7'") == (7, "")


@pytest.mark.parametrize(
    ("words", "code", "shown"),
    [
        ("-n /var/lock/job echo -n a --wait 1 -- b", 0, "a --wait 1 -- b"),
        ("-xn -E 9 /var/lock/job -c 'echo $0; exit 3'", 3, "/bin/bash\n"),
        ("--exclusive --timeout=0.5 job --command 'kill -USR1 $$'", 138, ""),
        ("job sh -c 'echo $0' -h", 0, "-h\n"),
        ("-w5 job -- echo -n -- --ttl", 0, "-- --ttl"),
        ("-n -- -job echo -- a", 0, "-- a\n"),
        ("9 echo a", 0, "a\n"),
    ],
)
def test_lines_of_flock(client: Client, app: Cluster, words: str, code: int, shown: str) -> None:
    assert run(app, f"SHELL=/bin/bash ZRAFT lock {words}") == (code, shown)


def test_key_that_would_keep_a_job_from_ever_running_is_named(client: Client, app: Cluster) -> None:
    client.kv.put("backup/last", b"2026")
    code, shown = run(app, "ZRAFT lock -n backup echo ran")
    assert code == 125 and shown.startswith("zraft: cannot use the lock backup: the key backup/last")
    assert shown.count("\n") == 1


def test_lock_that_is_taken(client: Client, app: Cluster) -> None:
    """The options of flock give its exit code, and no message that cron would mail."""
    with client.lock("/var/lock/job"):
        codes = {"-n": 1, "-w 0.1": 1, "--nb -w 600 -E 0": 0, "--wait 0 -E 75": 75}
        started = {words: shell(app, f"ZRAFT lock {words} /var/lock/job echo ran") for words in codes}
        for words, process in started.items():
            assert (process.communicate(timeout=PATIENCE_S)[0], process.returncode) == ("", codes[words]), words
        code, shown = run(app, "ZRAFT lock -n --verbose /var/lock/job true")
        assert code == 1 and "not free in time: key /var/lock/job/" in shown
        assert len(client.kv.list("/var/lock/job/")) == 1


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("-ns job true", "-s, --shared of flock: there are no shared locks"),
        ("--unlock 9", "-u, --unlock of flock"),
        ("-n 9", "9: a file descriptor cannot be locked"),
        ("job -c echo a", "-c takes the whole command as one word"),
        ("-w nan job true", "not nan"),
        ("job echo a --ttl 20 --wait=1 -- -n", "zraft lock job --ttl 20 --wait=1 -- echo a -n"),
        ("-q job true", "No such option: -q"),
    ],
)
def test_other_lines_of_flock_are_refused(app: Cluster, words: str, said: str) -> None:
    code, shown = run(app, f"ZRAFT lock {words}")
    assert code == 2 and said in shown


@pytest.mark.parametrize("closes", [True, False])
def test_only_close_lets_a_daemon_outlive_the_lock(client: Client, app: Cluster, closes: bool) -> None:
    code, shown = run(app, f"ZRAFT lock {'-o' * closes} job -c 'sleep 60 >&- 2>&- & echo $!'")
    assert (code, alive(int(shown)), client.kv.list("job/")) == (0, closes, [])
    if closes:
        os.kill(int(shown), 9)


def test_time_to_live_that_is_advised_is_accepted(client: Client, app: Cluster) -> None:
    for grace in (0.5, 1):
        advised = run(app, f"ZRAFT lock job --ttl 2 --grace {grace} -- true")[1].split()[-3]
        assert run(app, f"ZRAFT lock job --ttl {advised} --grace {grace} -- true") == (0, "")


# -- kv watch ------------------------------------------------------------------------------------------------------------


def watched(client: Client, app: Cluster, changes: list[tuple[bytes, bytes]], command: str = "") -> list[str]:
    """Return the line that a watch, or its command, prints for each of these puts."""
    first, *_ = [client.kv.put(key, value) for key, value in changes]
    with shell(app, f"exec env ZRAFT kv watch k --prefix --from-revision {first} {command}") as process:
        lines = [process.stdout.readline().rstrip("\n") for _ in changes]
        process.terminate()
    return lines


def test_watch_tells_all_keys_apart(client: Client, app: Cluster) -> None:
    changes = [(b"k a", b"b"), (b"k", b"a b"), (b"k\n", b""), (rb"k\n", b""), (b"k\0", b""), (rb"k\x00", b"")]
    lines = [line.split(" ", 2)[2] for line in watched(client, app, changes)]
    assert lines == [r"k\x20a b", "k a b", r"k\n ", r"k\\n ", r"k\x00 ", r"k\\x00 "]
    del changes[2]
    keys = watched(client, app, changes, "-- printenv ZRAFT_KEY")
    assert keys == ["k a", "k", r"k\n", r"k\x00", r"k\\x00"]


def test_each_run_gets_its_own_value_from_one_guard(client: Client, app: Cluster) -> None:
    """The third run does not read its value. No run leaves a descriptor open in the guard."""
    changes = [(b"k", bytes(1 << 20)), (b"k", b""), (b"kk", bytes(1 << 20)), (b"k", b"abc")]
    counts = '[ $ZRAFT_KEY = k ] && n=$(wc -c); echo "${n:--}" $PPID $(ls -l /proc/$PPID/fd | wc -l)'
    sizes, guards, descriptors = zip(
        *map(str.split, watched(client, app, changes, f"-- sh -c '{counts}'")), strict=True
    )
    assert (sizes, len({*guards})) == (("1048576", "0", "-", "3"), 1)
    assert descriptors[0] == descriptors[3]
    eventually("the guard has ended with the watch", lambda: not alive(int(guards[0])))


def test_end_of_a_run_spares_what_an_earlier_one_has_left(client: Client, app: Cluster) -> None:
    program = "-- sh -c 'if [ $(cat) = 1 ]; then sleep 60 >&- 2>&- & echo $!; else echo $$; exec sleep 60; fi'"
    left, ended = map(int, watched(client, app, [(b"k", b"1"), (b"k", b"2")], program))
    assert (alive(left), alive(ended)) == (True, False)
    os.kill(left, 9)
