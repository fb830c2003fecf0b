"""``zraft status --watch`` with real nodes and commands, and the webhook script of the manual."""

import json
import re
import signal
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from tests.support.awaiting import alive, eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.sandbox import ROOT

pytestmark = pytest.mark.processes


class Chat(BaseHTTPRequestHandler):
    def do_POST(self):
        text = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["text"]
        code = self.server.code
        self.server.heard[code].append(text)
        self.send_response(code)
        self.end_headers()


class Webhook(HTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Chat)
        self.code = 200
        self.heard = {200: [], 503: []}

    def hears(self, pattern):
        heard = self.heard[self.code]
        try:
            return eventually(f"the newest message is {pattern}", lambda: heard and re.match(pattern, heard[-1]))
        finally:
            print(heard[-1:])


@pytest.fixture
def webhook():
    with Webhook() as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.fixture
def cluster():
    with temporary_cluster("zw") as cluster:
        yield cluster


def test_webhook_hears_of_each_loss_and_of_the_recovery(cluster, webhook):
    (script,) = re.findall(r"```python\n(.*?)```", (ROOT / "zraft/docs/operate/production.md").read_text(), re.DOTALL)
    cluster.environment |= {"WEBHOOK_URL": f"http://127.0.0.1:{webhook.server_port}", "no_proxy": "*"}
    up = [*cluster.up_words("--detach", nodes=3), "--", "sleep", "600"]
    with cluster.sandbox.running("status", "--watch", "--", sys.executable, "-c", script) as watcher:
        webhook.hears("NO LEADER .*No node answers")
        cluster.run(*up)
        first = webhook.hears(r"OK  The job runs on (\w+)")[1]

        webhook.heard[200].clear()
        cluster.kill(first)
        second = webhook.hears(r"OK  The job (?:runs on|is back on|moved from \w+ to) (\w+)")[1]
        assert len(webhook.heard[200]) <= 2
        assert f"({first} died or was killed); down for" in " ".join(webhook.heard[200])

        pid = cluster.reports()[second]["script_pid"]
        standby = min({"n1", "n2", "n3"} - {second})
        webhook.code = 503
        cluster.control("stop", standby)
        webhook.hears(f"DEGRADED .*{standby} is down")
        assert cluster.reports()[second]["script_pid"] == pid and alive(pid)
        webhook.code = 200
        webhook.hears(f"DEGRADED  The job runs on {second}.*{standby} is down")

        cluster.control("down")
        webhook.hears("NO LEADER .*No node answers")
        cluster.run(*up)
        webhook.hears(r"OK  The job .* shut down\); down for")
        watcher.send_signal(signal.SIGTERM)
        assert watcher.wait() == 0


def test_hanging_command_is_ended_and_tried_again(cluster):
    script = 'echo "$$,$ZRAFT_VERDICT,${ZRAFT_JOB_NODE-unset}"; exec sleep 600'
    with cluster.sandbox.running("status", "--watch", "--json", "--", "sh", "-c", script) as watcher:
        assert json.loads(watcher.stdout.readline())["verdict"] == "NO LEADER"
        pid, variables = watcher.stdout.readline().split(",", 1)
        assert variables == "NO LEADER,\n"
        assert watcher.stdout.readline() == "zraft: sh for NO LEADER: has not ended within 20 s; retry in 1 s\n"
        assert watcher.stdout.readline().endswith(variables)
        assert not alive(int(pid))
        watcher.send_signal(signal.SIGINT)
        assert watcher.wait() == 130


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("--watch true", "a command goes after --"),
        ("--watch --strict", "does not go with"),
        ("-- echo hello", "a command needs --watch"),
        ("--watch -- ./missing", "no such command"),
    ],
)
def test_wrong_command_line_is_refused(cluster, words, error):
    assert error in cluster.run("status", *words.split(), code=2).stderr
