"""The unit of ``zraft service unit`` under a real systemd, on three hosts that systemd-nspawn boots."""

import json
import re
import shlex

import pytest

from tests.engines.box import ONLY_IN_SOAK, WAIT_S
from tests.engines.systemd_hosts import ADDRESSES, INSTALL_UNIT, three_hosts
from tests.job.finishing_worker import FLAGS, SOURCE
from tests.promises.promises_pages import blocks
from tests.support.awaiting import eventually
from tests.support.manual import PAGE_OF

pytestmark = ONLY_IN_SOAK


@pytest.fixture(scope="module")
def booted():
    job = "--leader-script /usr/local/bin/lead --follower-script /usr/local/bin/clean"
    with three_hosts(job, "python3-gunicorn") as hosts:
        yield hosts


@pytest.fixture
def hosts(booted):
    yield booted
    booted.leader()
    terms = [*map(int, (booted.box.shared / "out" / "terms").read_text().split())]
    assert terms == sorted(terms), "two leader scripts have run at once"
    assert booted.run("c", "zraft verify > verified; zraft kv get motto").strip() == "together"


def test_systemd_stop_runs_the_follower_script_once_and_leaves_nothing(hosts):
    leader = hosts.leader()
    hosts.run(leader, "sudo systemctl stop zraft; [ $(systemctl show --value -p Result zraft) = success ]")
    assert hosts.cleanups(leader) == ["follower shutdown"]
    assert hosts.attempt(leader, "pgrep --full '^/opt/zraft/bin/python'").returncode == 1
    hosts.run(leader, "sudo systemctl start zraft")


def test_systemd_journal_has_the_script_that_the_guard_runs_after_a_crash(hosts):
    leader = hosts.leader()
    hosts.run(leader, "sudo systemctl kill --kill-whom main --signal KILL zraft")
    assert hosts.cleanups(leader)[0] == "follower node_died"
    hosts.journal(leader, "| cleaned for node_died")


def test_systemd_kill_of_the_whole_unit_is_cleaned_up_at_the_next_start(hosts):
    leader = hosts.leader()
    hosts.run(leader, "sudo systemctl kill --signal KILL zraft")
    assert hosts.cleanups(leader) == ["follower recovery"]


def test_systemd_reboot_of_the_leader_runs_only_the_stop_script(hosts):
    for name in ADDRESSES:
        hosts.leader()
        hosts.run(name, "sed -i '/^hooks:/a\\  stop: /usr/local/bin/clean' .zraft/cluster.yaml")
        hosts.run(name, f"{INSTALL_UNIT}; sudo systemctl restart zraft")
    leader = hosts.leader()
    hosts.attempt(leader, "sudo systemctl reboot")
    hosts.running[leader].wait(WAIT_S)
    assert hosts.cleanups(leader) == ["stop shutdown"]
    hosts.boot(leader)


def test_systemd_node_takes_another_job_without_a_restart(hosts):
    leader = hosts.leader()
    pid = hosts.run(leader, "systemctl show --value -p MainPID zraft")
    hosts.run(leader, "zraft job set --wait --watch 0 --leader-script 'touch /shared/out/by-set; exec lead'")
    assert (hosts.leader(), (hosts.box.shared / "out" / "by-set").exists()) == (leader, True)
    hosts.run(leader, "sed -i s/by-set/by-edit/ .zraft/cluster.yaml; sudo systemctl reload zraft")
    assert (hosts.leader(), (hosts.box.shared / "out" / "by-edit").exists()) == (leader, True)
    assert hosts.run(leader, "systemctl show --value -p MainPID zraft") == pid
    hosts.run(leader, "zraft job set --wait --watch 0 --leader-script /usr/local/bin/lead")


def test_systemd_node_alone_after_a_power_cut_is_active_and_warns(hosts):
    for name, process in hosts.running.items():
        hosts.box.run(f"kill -KILL {hosts.first_process(name)}")
        process.wait(WAIT_S)
    hosts.boot("a")
    hosts.until("a", "systemctl is-active zraft; zraft health --timeout 20; ! zraft health --ready")
    lines = hosts.journal("a", "no majority", "--priority warning --boot --output short-iso").splitlines()
    assert all(" a zraft[" in line and "]: WARNING a " in line for line in lines), lines
    hosts.boot("b")
    hosts.boot("c")


def test_systemd_mistake_fails_the_start_and_is_an_error_in_the_journal(hosts):
    hosts.run(
        "c", "sudo systemctl stop zraft; cp .zraft/cluster.yaml right; echo 'no_such_option: 1' >> .zraft/cluster.yaml"
    )
    assert hosts.attempt("c", "sudo systemctl start zraft").returncode
    hosts.journal("c", "no_such_option", "--priority err")
    hosts.run("c", "cat right > .zraft/cluster.yaml; sudo systemctl restart zraft")
    assert "systemctl" in hosts.attempt("c", "zraft cluster restart").stdout


def test_systemd_runs_and_reloads_a_gateway(hosts):
    unit = "zraft service unit --gateway --users users | sudo tee /etc/systemd/system/zraft-gateway.service"
    hosts.run("b", f'echo "ada read $(echo secret | zraft gateway --hash-password)" > users; {unit}')
    hosts.run("b", "sudo systemctl daemon-reload; sudo systemctl start zraft-gateway")
    hosts.until("b", "sudo journalctl --identifier zraft-gateway", "gateway: http://127.0.0.1:2379")
    hosts.run("b", "echo wrong > users; sudo systemctl reload zraft-gateway")
    hosts.until("b", "sudo journalctl --unit zraft-gateway --priority warning", "keeps the old users")


def test_systemd_restarts_a_frozen_node(hosts):
    leader = hosts.leader()
    pid = hosts.run(leader, "systemctl show --value -p MainPID zraft").strip()
    hosts.run(leader, f"kill -STOP {pid}")
    hosts.run(leader, f"timeout 90 tail --pid {pid} -f /dev/null")
    hosts.journal(leader, "its guard has killed it", "--priority err")
    assert hosts.cleanups(leader)[0] == "follower quorum_lost"


SHORT_TIMEOUT = "sudo sed -i 's/^TimeoutStopSec=.*/TimeoutStopSec=2/' /etc/systemd/system/zraft.service"
SLOW_EXEC_STOP = r"""sudo sed -i '/^ExecStop=/a ExecStop=/bin/sleep 0.2' /etc/systemd/system/zraft.service"""


@pytest.mark.parametrize("verb", ["stop", "restart"])
@pytest.mark.parametrize("is_old_unit", [False, True])
def test_systemd_lets_the_job_finish(hosts, verb, is_old_unit):
    """On a busy host, the node asks for more time before ExecStop has exited, and systemd then resets its timer."""
    log = "/shared/out/worker.log"
    (hosts.box.shared / "out" / "worker.py").write_text(SOURCE)
    hosts.box.run(f"rm -f {log} /shared/out/finish-*")
    if hosts.leader() == "c":
        hosts.run("a", "zraft leader --transfer a")
    job = f"{' '.join(FLAGS)} --follower-script /usr/local/bin/clean -- python3 /shared/out/worker.py"
    hosts.run("c", f"cp .zraft/cluster.yaml right; zraft job set {job}")
    hosts.run("c", f"{INSTALL_UNIT}; sudo systemctl restart zraft")
    assert int(hosts.run("c", "sed -n 's/^TimeoutStopSec=//p' /etc/systemd/system/zraft.service")) > 300
    if is_old_unit:
        hosts.run("c", f"{SHORT_TIMEOUT}; {SLOW_EXEC_STOP}; sudo systemctl daemon-reload")
    hosts.until("c", "zraft leader --transfer c")
    pid = hosts.box.until(f"cat {log}", "start c").split()[2]

    hosts.run("c", f"cat right > .zraft/cluster.yaml; sudo systemctl {verb} --no-block zraft")
    hosts.box.until(f"cat {log}", "signal c")
    assert hosts.attempt("c", f"timeout 6 tail --pid {pid} -f /dev/null").returncode == 124, "the job was killed"
    hosts.box.run(f"rm -f /shared/out/c; touch /shared/out/finish-{pid}")
    assert hosts.cleanups("c")[0] in ("follower shutdown", "stop shutdown")  # Another test may have added a stop hook.
    state = "inactive" if verb == "stop" else "active"
    hosts.until("c", "systemctl show -p ActiveState zraft", f"={state}\n")
    assert hosts.box.run(f"cut -d ' ' -f 1 {log}").split() == ["start", "signal", "done"]
    hosts.run("c", f"{INSTALL_UNIT}; sudo systemctl start zraft")


JOB = """
import os, time
while True:
    with open("/shared/out/terms", "a") as file:
        print(os.environ["ZRAFT_TERM"], file=file)
    time.sleep(0.05)
"""


def test_systemd_page_works_as_written(hosts):
    """Each block is for host a, and the page says to repeat it on the others."""
    for name in ADDRESSES:
        hosts.leader()
        hosts.run(
            name, f"echo {shlex.quote(JOB)} > job.py; sudo systemctl disable --now zraft; zraft cluster up --detach"
        )
        for line in "".join(blocks("systemd", "sh")).splitlines():
            hosts.run(name, line.removeprefix("a$ "))
    hosts.until("a", "zraft status --strict", "Job:   python3 job.py")


GUNICORN = """
import os, threading, time

def beat():
    while True:
        with open("/shared/out/terms", "a") as file:
            print(os.environ["ZRAFT_TERM"], file=file)
        time.sleep(0.05)

threading.Thread(target=beat, daemon=True).start()

def app(environ, start_response):
    start_response("200 OK", [])
    return [b"version VERSION"]
"""
NEW_RELEASE = """
mkdir -p releases/{name}; cd releases/{name}
python3 -m venv --without-pip --system-site-packages venv
printf '#!%s/venv/bin/python\\nfrom gunicorn.app.wsgiapp import run; run()\\n' "$PWD" > venv/bin/shop-server
chmod 755 venv/bin/shop-server
echo {code} > shop.py
"""


def test_systemd_runs_a_job_of_a_virtual_environment_through_deployments_and_reboots(hosts):
    """The test replaces the leader script, so it comes after those that need it."""

    def release(name, code):
        for host in ADDRESSES:
            hosts.run(host, NEW_RELEASE.format(name=name, code=shlex.quote(code.replace("VERSION", name))))
        switch_to(name)

    def switch_to(name):
        for host in ADDRESSES:
            hosts.run(host, f"ln -sfn releases/{name} current")

    def serves(name):
        def answers():  # After a rollback, a run of the broken release may still be loading, and then fail over.
            get = f"import urllib.request as u; print(u.urlopen('http://{ADDRESSES[hosts.leader()]}:8000').read())"
            return f"version {name}" in hosts.attempt("a", f'timeout 10 python3 -c "{get}"').stdout

        eventually(f"version {name} answers", answers, WAIT_S)
        hosts.until("a", "zraft status --strict", "3 of 3 nodes up")

    release("1", GUNICORN)
    for host in ADDRESSES:
        give = "zraft cluster up --dir ~/.zraft --detach -- shop-server --bind :8000 shop:app"
        hosts.run(host, f"sudo systemctl stop zraft; cd current; . venv/bin/activate; {give}; cd; zraft cluster down")
        hosts.run(host, "sudo systemctl start zraft")
    serves("1")
    release("2", GUNICORN)
    hosts.run("a", "zraft hooks restart")
    serves("2")
    release("3", "import time; time.sleep(2); import missing")
    assert "No module named 'missing'" in hosts.attempt("a", "zraft hooks restart").stdout
    switch_to("2")
    serves("2")
    for host in ADDRESSES:
        hosts.run(host, "rm -r releases/1 releases/3")
        hosts.attempt(host, "sudo systemctl reboot")
        hosts.running[host].wait(WAIT_S)
        hosts.boot(host)
        serves("2")
    standby = min({*ADDRESSES} - {hosts.leader()})
    hosts.run(standby, "mv releases/2/venv gone")
    hosts.until("a", "zraft status", f"{standby} is not ready to run the job: it cannot start the job")
    hosts.run(standby, "mv gone releases/2/venv")
    serves("2")


WORKER = f"""
import fcntl, sys
lock = open("/shared/out/lock", "w")
with open("/shared/out/starts", "a") as starts:
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        print("beside another copy", file=starts)
    print(sys.argv[1], sys.prefix, file=starts)
print("works on", sys.argv[1], flush=True)
{JOB}"""


def test_systemd_command_is_changed_with_one_command_on_each_host(hosts):
    def give(host, queue):
        said = hosts.run(host, f". current/.venv/bin/activate; zraft job set --cwd current -- python job.py {queue}")
        assert f"Applied on {host}." in said

    def standbys_first():
        leader = hosts.leader()
        return sorted(ADDRESSES, key=lambda host: host == leader)

    for host in standbys_first():
        hosts.run(host, "python3 -m venv --without-pip releases/worker/.venv; ln -sfn releases/worker current")
        hosts.run(host, f"echo {shlex.quote(WORKER)} > current/job.py")
        give(host, "mail")
    hosts.until("a", "zraft job logs", "works on mail")
    first, second, leader = standbys_first()
    give(first, "orders")
    hosts.until(leader, "zraft job status", "the job differs between nodes: command")
    give(second, "orders")
    give(leader, "orders")
    hosts.until("a", "zraft job logs", "works on orders")
    for host in ADDRESSES:
        status = json.loads(hosts.until(host, "zraft job status --json"))
        assert (status["phase"], status["node"], status["differences"]) == ("running", leader, [])
        assert "works on orders" in hosts.run(host, "zraft job logs")
        runs = json.loads(hosts.run(host, "zraft job history --json"))
        assert [run["node"] for run in runs[-2:]] == [leader, leader]
        assert "/home/user/current" in hosts.run(host, "zraft job show")
    starts = (hosts.box.shared / "out" / "starts").read_text().splitlines()
    assert starts == [f"{queue} /home/user/releases/worker/.venv" for queue in ("mail", "orders")]


CHAT = """
from http.server import BaseHTTPRequestHandler, HTTPServer

class Webhook(BaseHTTPRequestHandler):
    def do_POST(self):
        with open("/shared/out/chat", "ab") as file:
            file.write(self.rfile.read(int(self.headers["Content-Length"])) + b"\\n")
        self.send_response(200)
        self.end_headers()

HTTPServer(("127.0.0.1", 8099), Webhook).serve_forever()
"""
NEW_WATCHER = """
sudo systemd-run python3 -c {chat}
sudo useradd --system zraft
echo {script} | sudo tee /usr/local/bin/zraft-notify
sudo chmod 755 /usr/local/bin/zraft-notify
zraft key create watcher --role monitor
sudo install -D --owner zraft --mode 600 watcher.yaml /etc/zraft-watch/watcher.yaml
echo WEBHOOK_URL=http://127.0.0.1:8099 | sudo tee /etc/zraft-watch/webhook
echo {unit} | sudo tee /etc/systemd/system/zraft-watch.service
sudo systemctl enable --now zraft-watch
"""


def test_systemd_watcher_reports_a_failover_and_its_host_is_removed_as_written(booted):
    """The test takes host c away, so it comes last."""
    (script,) = blocks("production", "python")
    (unit,) = blocks("production", "ini")
    if booted.leader() != "a":
        booted.run("a", "zraft leader --transfer a")
    booted.run("c", NEW_WATCHER.format(chat=shlex.quote(CHAT), script=shlex.quote(script), unit=shlex.quote(unit)))
    booted.box.until("tail -n 1 /shared/out/chat | grep -E '(on|to) a[. ]'", "OK  The job")
    booted.box.run(f"kill -KILL {booted.first_process('a')}")
    booted.running["a"].wait(WAIT_S)
    booted.box.until("grep 'DEGRADED  The job moved from a to [bc]' /shared/out/chat", "(host lost); down for at most")
    booted.boot("a")
    if booted.leader() != "c":
        booted.run("a", "zraft leader --transfer c")
    booted.box.until("tail -n 1 /shared/out/chat | grep -E '(on|to) c[. ]'", "OK  The job")

    section = PAGE_OF["hosts"].read_text().split("## Remove zraft from a host")[1].split("\n## ")[0]
    for line in re.findall(r"`(zraft member .*?)`", section):
        booted.run("a", line)
    for name in ("zraft", "zraft-watch"):
        for line in re.findall(r"c\$ (.*)", section):
            booted.run("c", line.replace("zraft", name))
    assert booted.attempt("c", "pgrep --full '^/opt/zraft/bin/python'").returncode == 1
    assert booted.run("c", "systemctl list-units --all --no-legend 'zraft*'; find /etc/systemd -name 'zraft*'") == ""
    booted.until("a", "zraft status", "2 of 2 nodes up")
    booted.until("a", "zraft job status", "running on")
    assert booted.run("b", "zraft kv get motto").strip() == "together"
