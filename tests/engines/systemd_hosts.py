"""Three hosts that systemd-nspawn boots inside a box."""

import json
import shlex
from contextlib import contextmanager
from itertools import count

from tests.engines.box import WAIT_S, box_with
from tests.support.awaiting import eventually

ADDRESSES = {"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3"}
SCRIPTS = {
    "lead": 'echo "leads now"; while :; do echo "$ZRAFT_TERM" >> /shared/out/terms; sleep 0.05; done',
    "clean": 'sleep 1; echo "cleaned for $ZRAFT_REASON"; echo "$ZRAFT_EVENT $ZRAFT_REASON" >> "/shared/out/$ZRAFT_NODE"',
}
NEW_HOST = """
ip netns add {name}
ip link add to-{name} type veth peer name eth0 netns {name}
ip link set to-{name} master hosts up
ip -n {name} address add {address}/24 dev eth0
ip -n {name} link set eth0 up
ip -n {name} link set lo up
root=/hosts/{name}
mkdir -p $root /shared/{name}/upper /shared/{name}/work
mount -t overlay overlay -o lowerdir=/tree,upperdir=/shared/{name}/upper,workdir=/shared/{name}/work $root
echo {name} > $root/etc/hostname
echo "127.0.0.1 localhost {name}" > $root/etc/hosts
rm -f $root/etc/machine-id $root/var/lib/dbus/machine-id
systemd-machine-id-setup --root $root
useradd --prefix $root --create-home --uid 1000 user
echo 'user ALL=(ALL) NOPASSWD: ALL' > $root/etc/sudoers.d/user
systemctl --root $root mask apt-daily.timer apt-daily-upgrade.timer console-getty.service
cp -P /usr/local/bin/* $root/usr/local/bin/
"""
BOOT = """
mkdir /sys/fs/cgroup/boot{number}
echo $$ > /sys/fs/cgroup/boot{number}/cgroup.procs
echo $$ > /shared/{name}/pid
SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 exec systemd-nspawn --quiet --boot --register=no --keep-unit --console=passive \
  --resolv-conf=off --timezone=off --link-journal=no --directory /hosts/{name} --machine {name} \
  --network-namespace-path /run/netns/{name} --bind-ro /opt/zraft --bind /shared/out
"""
INSTALL_UNIT = "zraft service unit | sudo tee /etc/systemd/system/zraft.service && sudo systemctl daemon-reload"


class Hosts:
    def __init__(self, box):
        self.box, self.running, self._boots = box, {}, count()

    def boot(self, name):
        self.running[name] = self.box.start(BOOT.format(name=name, number=next(self._boots)))
        self.until(
            name, "systemctl is-system-running | grep -E 'running|degraded' || systemctl is-active multi-user.target"
        )

    def first_process(self, name):
        return f'"$(pgrep --exact systemd --parent "$(cat /shared/{name}/pid)")"'

    def _as_user(self, name, line):
        enter = f"nsenter --target {self.first_process(name)} -m -n -p -i -u --root --wd"
        user = "setpriv --reuid 1000 --regid 1000 --init-groups env HOME=/home/user"
        return f"{enter} {user} bash -eo pipefail -c {shlex.quote(f'cd; {line}')}"

    def run(self, name, line):
        return self.box.run(self._as_user(name, line))

    def attempt(self, name, line):
        return self.box.attempt(self._as_user(name, line))

    def until(self, name, line, text=""):
        return self.box.until(self._as_user(name, line), text)

    def journal(self, name, text, options="--output cat"):
        return self.until(name, f"sudo journalctl --unit zraft --no-pager --quiet {options}", text)

    def leader(self):
        """Wait until all are up, no cleanup runs, and the leader's script does; forget the cleanups so far."""
        self.until("a", "zraft status", "3 of 3 nodes up")
        for name in ADDRESSES:
            self.until(name, "! pgrep --full 'bin/clea[n]'")
        node = eventually("the job writes the term of the script lease", self._working_holder, WAIT_S)
        self.box.run("rm -f /shared/out/?")
        return node

    def _working_holder(self):
        lease = json.loads(self.until("a", "zraft status --json"))["office"]
        is_working = lease and self.box.attempt("tail -n 1 /shared/out/terms").stdout == f"{lease['term']}\n"
        return lease["node"] if is_working else None

    def cleanups(self, name):
        file = self.box.shared / "out" / name
        return eventually(f"{name} has cleaned up", lambda: file.exists() and file.read_text().splitlines(), WAIT_S)


def write(hosts, name, path, text):
    hosts.run(name, f"sudo mkdir -p $(dirname {path}); echo {shlex.quote(text)} | sudo tee {path}")


def lines(hosts, name):
    file = hosts.box.shared / "out" / name
    return file.read_text().splitlines() if file.exists() else []


@contextmanager
def three_hosts(job, *packages):
    """Give three hosts with these packages, whose nodes run under systemd. `job` has flags for ``init`` and ``join``."""
    with box_with("systemd", "systemd-sysv", "systemd-container", "dbus", "sudo", *packages) as box:
        box.add_clone("new")
        box.run(
            "python -m venv /opt/zraft; /opt/zraft/bin/pip install --no-index -f /shared/wheels '/shared/new[gateway]'"
        )
        box.run(
            "ln -s /opt/zraft/bin/zraft /usr/local/bin/; install -d -m 777 /shared/out; ip link add hosts up type bridge"
        )
        for name, text in SCRIPTS.items():
            box.run(
                f"printf '#!/bin/sh\\n%s\\n' {shlex.quote(text)} > /usr/local/bin/{name}; chmod 755 /usr/local/bin/{name}"
            )
        hosts, token = Hosts(box), ""
        for name, address in ADDRESSES.items():
            box.run(NEW_HOST.format(name=name, address=address))
            hosts.boot(name)
            options = f"--listen tcp://{address}:7100 {job}"
            if token:
                hosts.run(name, f"zraft join {token} {options} --no-start")
            else:
                token = json.loads(hosts.run(name, f"zraft init --name prod {options} --json 2> errors"))["token"]
                hosts.run(name, "zraft kv put motto together; zraft cluster down")
            hosts.run(name, f"{INSTALL_UNIT}; sudo systemctl enable --now zraft; zraft health --ready --timeout 60")
        yield hosts
    for each in hosts.running.values():
        each.wait()
