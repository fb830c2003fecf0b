"""A Debian of its own, in namespaces of its own: this machine gets no daemon, bridge or firewall rule, and the box has no way out.

Its trees and wheels stay in ``$TMPDIR/zraft-soak``; delete that to begin anew. The first run installs about 1.3 GB.
"""

import fcntl
import hashlib
import os
import platform
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from tests.support.awaiting import eventually
from tests.support.executables import write_script
from tests.support.manual import ROOT
from tests.support.measuring import SOAK
from tests.support.node_logs import shown_on_failure

SUITE, PYTHON = "trixie", "3.15"
CACHE = Path(tempfile.gettempdir()) / "zraft-soak"
SOURCES = ("pyproject.toml", "README.md", "LICENSE", "config", "scripts", "zraft")
WAIT_S = 120
ONLY_IN_SOAK = [
    pytest.mark.thorough,
    pytest.mark.processes,
    pytest.mark.timeout(1_800),
    pytest.mark.skipif(not SOAK, reason="only with ZRAFT_SOAK=1"),
]
_VARIABLES = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "LANG": "C.UTF-8"}
_FIRST_PROCESS = """
cd "$1"
mkdir root upper work
mount -t overlay overlay -o "lowerdir=$2,upperdir=$1/upper,workdir=$1/work" root
cd root
mkdir -p outside shared tree base
mount --bind "$1/shared" shared
mount --bind -o ro "$2" tree
mount --bind -o ro "$3" base
mount -t proc proc proc
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs tmpfs run
# Of the kernel's settings, only those of the new network can be changed.
mount --bind proc/sys proc/sys
mount --bind proc/sys/net proc/sys/net
mount -o remount,bind,ro proc/sys
echo "nameserver 127.0.0.1" > etc/resolv.conf
echo "127.0.0.1 localhost $(hostname)" > etc/hosts
pivot_root . outside
cd /
hash -r
umount --lazy /outside
mount --make-rshared /
ip link set lo up
mkdir /sys/fs/cgroup/shell
echo 1 > /sys/fs/cgroup/shell/cgroup.procs
echo ready
exec tini-static -- sleep infinity
"""


def _install(*words: object) -> str:
    variables = os.environ | {"DEBIAN_FRONTEND": "noninteractive", "TMPDIR": "/tmp"}
    done = subprocess.run([*map(str, words)], env=variables, capture_output=True, text=True, check=False)
    if done.returncode:
        pytest.skip(f"NO ENGINE: {words[0]} has failed: {(done.stdout + done.stderr)[-500:]}")
    return done.stdout


def _cached(name, make):
    """Return a directory of the cache; `make` fills a new one."""
    CACHE.mkdir(mode=0o700, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (CACHE / name).exists():
            shutil.rmtree(draft := CACHE / "draft", ignore_errors=True)
            make(draft)
            draft.rename(CACHE / name)
    return CACHE / name


def _digest(words):
    return hashlib.sha256(" ".join(words).encode()).hexdigest()[:12]


def _base():
    def make(draft):
        mirror = _install("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian").split()[:1]
        _install(
            "unshare", "--mount", "debootstrap", "--variant=minbase", "--include=python3-venv", SUITE, draft, *mirror
        )
        _install("chroot", draft, "apt-get", "clean")
        # Debian's own Python is too old for zraft, and runs only the jobs.
        place = ("--prefix", draft / "opt/python", "--relocate-prefix", "/opt/python", "--always-copy")
        _install("micromamba", "create", "--quiet", "--yes", *place, "--channel", "conda-forge", f"python={PYTHON}")
        (draft / "usr/local/bin/python").symlink_to("/opt/python/bin/python")

    return _cached(f"base-{PYTHON}", make)


def _tree(packages):
    base = _base()

    def make(draft):
        _install("cp", "-a", base, draft)
        write_script(draft / "usr/sbin/policy-rc.d", "exit 101")
        line = f"apt-get update && apt-get install -y --no-install-recommends {' '.join(packages)} && apt-get clean"
        _install("unshare", "--mount", "--pid", "--fork", "--mount-proc", "--root", draft, "sh", "-c", line)

    return _cached(f"tree-{PYTHON}-{_digest(packages)}", make)


def _wheels(clone):
    read = tomllib.loads((clone / "pyproject.toml").read_text())
    project = read["project"]
    wanted = [*read["build-system"]["requires"], *project["dependencies"], *project["optional-dependencies"]["gateway"]]
    systems = [f"--platform={each}_{platform.machine()}" for each in ("manylinux_2_28", "manylinux2014")]
    download = (sys.executable, "-m", "pip", "download", "--only-binary=:all:", f"--python-version={PYTHON}", *systems)
    return _cached(f"wheels-{PYTHON}-{_digest(wanted)}", lambda draft: _install(*download, "--dest", draft, *wanted))


class Box:
    """Runs lines of the shell inside. `shared` is its directory ``/shared``, ``/tree`` its own first state, ``/base`` a bare Debian."""

    def __init__(self, shared: Path, cgroup: Path) -> None:
        self.shared, self._cgroup = shared, cgroup

    def add_clone(self, name: str, commit: str | None = None) -> None:
        """Put the sources into ``/shared/NAME``, owned by uid 1000, and what they need into ``/shared/wheels``."""
        (clone := self.shared / name).mkdir()
        listed = ["tar", "-c", "--exclude=__pycache__"] if commit is None else ["git", "archive", commit]
        packed = subprocess.run([*listed, *SOURCES], cwd=ROOT, capture_output=True, check=True).stdout
        subprocess.run(["tar", "-x", "-C", clone], input=packed, check=True)
        subprocess.run(["chown", "-R", "1000:1000", clone], check=True)
        shutil.copytree(_wheels(clone), self.shared / "wheels", dirs_exist_ok=True)

    def _words(self, script):
        first = (self._cgroup / "shell" / "cgroup.procs").read_text().split()[0]
        enter = ["nsenter", f"--target={first}", "-m", "-n", "-p", "-i", "-u", "-C", "--root", "--wd"]
        return [*_joining(self._cgroup / "shell"), *enter, "bash", "-eo", "pipefail", "-c", script]

    def attempt(self, script: str, within_s: float = 600) -> subprocess.CompletedProcess[str]:
        """Run lines until one fails; the result has both streams in `stdout`."""
        return subprocess.run(
            self._words(script),
            env=_VARIABLES, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            text=True, timeout=within_s, check=False,
        )  # fmt: skip

    def run(self, script: str, within_s: float = 600) -> str:
        done = self.attempt(script, within_s)
        assert done.returncode == 0, f"{script}\n{done.stdout}"
        return done.stdout

    def until(self, script: str, text: str = "") -> str:
        """Repeat lines until they succeed and print a text."""
        seen = []

        def holds():
            seen.append(self.attempt(script))
            return seen[-1].returncode == 0 and text in seen[-1].stdout

        eventually(lambda: f"{script}: {text}\n{seen[-1].stdout}", holds, WAIT_S)
        return seen[-1].stdout

    def start(self, script: str) -> subprocess.Popen[bytes]:
        with (self.shared / "daemons.log").open("ab") as log:
            return subprocess.Popen(
                self._words(script), env=_VARIABLES, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )


def _joining(cgroup):
    return ["sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', str(cgroup)]


def _new_cgroup(name):
    mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    own = [line[3:] for line in Path("/proc/self/cgroup").read_text().splitlines() if line.startswith("0::")]
    try:
        cgroup = Path(next(each[1] for each in mounts if each[2] == "cgroup2") + own[0], name)
        cgroup.mkdir()
    except (StopIteration, IndexError, OSError) as error:
        pytest.skip(f"NO ENGINE: it needs a cgroup of version 2 ({error!r})")
    return cgroup


def _remove_cgroup(cgroup):
    def is_gone():
        for path, _, _ in os.walk(cgroup, topdown=False):
            with suppress(OSError):  # Its processes are still ending.
                os.rmdir(path)
        return not cgroup.exists()

    eventually("the processes of the box have ended", is_gone)


@contextmanager
def box_with(*packages: str) -> Iterator[Box]:
    """Give a box with these packages of Debian; skip the test if there can be none."""
    if os.geteuid() != 0 or not all(map(shutil.which, ("apt-get", "debootstrap", "micromamba", "unshare", "nsenter"))):
        pytest.skip("NO ENGINE: it needs root, Debian, micromamba, and: apt-get install debootstrap")
    tree = _tree(("iproute2", "procps", "tini", *packages))
    with ExitStack() as ending:
        place = Path(ending.enter_context(tempfile.TemporaryDirectory(prefix="zraft-box-")))
        (place / "shared").mkdir(mode=0o755)
        ending.enter_context(shown_on_failure(place / "shared"))
        ending.callback(_remove_cgroup, cgroup := _new_cgroup(place.name))
        apart = ["unshare", "--mount", "--net", "--pid", "--ipc", "--uts", "--cgroup", "--fork", "--kill-child"]
        words = [*_joining(cgroup), *apart, "bash", "-ec", _FIRST_PROCESS, "box", place, tree, _base()]
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        first = ending.enter_context(subprocess.Popen(words, env=_VARIABLES, text=True, **pipes))
        ending.callback(first.kill)  # All processes of a namespace end with its first.
        if (said := first.stdout.readline()) != "ready\n":
            pytest.skip(f"NO ENGINE: the kernel refuses: {said}")
        yield Box(place / "shared", cgroup)
