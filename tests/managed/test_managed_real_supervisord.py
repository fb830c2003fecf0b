"""``--managed supervisord:NAME`` under a real supervisord, which has a password."""

import shutil
import sys

import pytest

from tests.job.real_services import shell
from tests.managed.manager_trials import Site, Trials, standby_of
from tests.support.awaiting import alive, eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.ports import free_port
from zraft.job.script_env import SHIM_DIRECTORY

pytestmark = [
    pytest.mark.processes,
    pytest.mark.timeout(300),
    pytest.mark.skipif(
        not all(map(shutil.which, ("supervisord", "redis-server", "flock", "pgrep"))),
        reason="needs supervisord and Redis: apt-get install supervisor redis-server procps",
    ),
]
SHIM = f"{SHIM_DIRECTORY}/zraft-managed"
SERVER = """
[supervisord]
childlogdir = %(here)s
[unix_http_server]
file = %(here)s/s.sock
username = me
password = 50%%secret
[inet_http_server]
port = 127.0.0.1:{port}
username = me
password = 50%%secret
[rpcinterface:supervisor]
supervisor.rpcinterface_factory = supervisor.rpcinterface:make_main_rpcinterface
[supervisorctl]
serverurl = unix://%(here)s/s.sock ; a comment
username = me
password = 50%%secret

[program:eager]
command = sleep 600
[program:member]
command = sleep 600
autostart = false
[group:team]
programs = member
[program:hopeless]
command = false
autostart = false
startretries = 1
[program:restless]
command = false
autostart = false
autorestart = true
startsecs = 0
"""
PROGRAM = """
[program:app-{node}]
command = %(here)s/service {node}
autostart = false
autorestart = {restarts}
startretries = 1000
stopwaitsecs = 60
"""


class SupervisordSite(Site):
    def __init__(self, cluster):
        super().__init__(cluster.place)
        self.port, self._cluster = free_port(), cluster
        self._configure("false")

    def _configure(self, restarts):
        programs = "".join(PROGRAM.format(node=node, restarts=restarts) for node in ("n1", "n2", "n3"))
        (self.place / "supervisord.conf").write_text(SERVER.format(port=self.port) + programs)

    def run(self, commands):
        return shell(self._cluster, commands)

    def pid(self, node):
        said = self.run(f"supervisorctl -c supervisord.conf pid app-{node} || true").strip()
        return int(said) if said.isdigit() else 0

    def start_job(self, *, restarts):
        self._configure(str(restarts).lower())
        self.run("supervisorctl -c supervisord.conf update")
        return self.start_and_await_health()

    def stand_in(self, words, directory="."):
        """Run ``zraft-managed`` without a cluster; return what it prints, and then its exit code."""
        return self.run(
            f"cd {directory}; _ZRAFT_PYTHON={sys.executable} ZRAFT_NODE=n1 ZRAFT_PREV_ROLE=leader ZRAFT_GRACE_MS=5000"
            f" sh {SHIM} {words} 2>&1 && echo 0 || echo $?"
        )


@pytest.fixture(scope="module")
def site():
    with temporary_cluster("zm") as cluster:
        made = SupervisordSite(cluster)
        made.run("supervisord -c supervisord.conf")
        cluster.up("--cwd", ".", "--managed", "supervisord:app-$ZRAFT_NODE", nodes=3)
        made.settled()
        yield made


class TestSupervisord(Trials):
    @pytest.mark.parametrize(
        ("name", "fix"),
        [("typo", "has no program typo"), ("member", "as supervisorctl status does"), ("eager", "autostart=false")],
    )
    def test_unusable_program_is_refused(self, site, name, fix):
        assert fix in site.stand_in(f"check supervisord:{name} n1")

    def test_flag_with_an_unknown_name_is_refused(self, site):
        assert "has no program typo-n1" in site.refusal("--managed 'supervisord:typo-$ZRAFT_NODE'")

    @pytest.mark.parametrize(("password", "said"), [("50%%secret", "\n0\n"), ("wrong", "answers Unauthorized")])
    def test_member_of_a_group_is_found_over_tcp(self, site, password, said):
        (site.place / "tcp").mkdir(exist_ok=True)
        (site.place / "tcp" / "supervisord.conf").write_text(
            f"[supervisorctl]\nserverurl=http://127.0.0.1:{site.port}/\nusername=me\npassword={password}\n"
        )
        assert said in site.stand_in("check supervisord:team:member n1", "tcp")

    def test_program_that_supervisord_gives_up_ends_the_run(self, site):
        assert site.stand_in("run supervisord:hopeless").endswith("\n1\n")
        assert site.stand_in("kill supervisord:hopeless") == "0\n"

    def test_program_that_restarts_at_once_is_stopped_for_good(self, site):
        site.run("supervisorctl -c supervisord.conf start restless || true")
        assert site.stand_in("kill supervisord:restless") == "0\n"
        assert "STOPPED" in site.run("supervisorctl -c supervisord.conf status restless || true")

    @pytest.mark.parametrize("signal", ["TERM", "KILL"])
    def test_job_is_back_after_a_restart_of_supervisord(self, site, signal):
        """After SIGKILL, the new supervisord knows nothing of the copy that still runs."""
        site.begin("master")
        pid = int((site.place / "supervisord.pid").read_text())
        site.run(f"kill -{signal} {pid}")
        eventually("supervisord has exited", lambda: not alive(pid))
        site.after("supervisord -c supervisord.conf")

    def test_copy_of_a_killed_supervisord_is_gone_after_a_crash_of_its_node(self, site):
        old = site.begin("stubborn")
        copy = site.pid(old)
        site.run(f"echo plain > kind; kill -9 $(cat supervisord.pid); zraft cluster kill {old}")
        eventually("the copy is gone", lambda: not alive(copy))
        site.after("supervisord -c supervisord.conf")

    def test_worker_may_save_after_its_wrapper_has_exited(self, site):
        old = site.begin("wrapper")
        site.after(f"echo plain > kind; zraft leader --transfer {standby_of(old)}")
        assert (site.place / "saved").exists()
