"""The commands of the reference page work as written."""

import json
import re
import shutil
import subprocess

import pytest
from msgspec.structs import replace

from tests.gateway.gateway_rig import Gateway
from tests.support.manual import PAGE_OF
from zraft.gateway.metrics import Reading, text_of
from zraft.wire.counters import Counters
from zraft.wire.requests import Status
from zraft.wire.script_lease import LeaseView
from zraft.wire.voter_count import voter_count

PAGE = PAGE_OF["gateway"]


@pytest.mark.processes
@pytest.mark.skipif(shutil.which("curl") is None, reason="needs curl")
def test_requests_of_the_page_are_answered(gateway: Gateway) -> None:
    (commands,) = [block for block in re.findall(r"```sh\n(.*?)```", PAGE.read_text(), re.DOTALL) if "/nodes" in block]
    answers = []
    for line in commands.splitlines():
        own = line.replace("curl -s http://127.0.0.1:2379", f"curl -sf {gateway.url}").partition("   #")[0]
        done = subprocess.run(["sh", "-c", own], capture_output=True, text=True, timeout=60, check=True)
        answers.append(json.loads(done.stdout))
    assert answers[0]["data"]["state"] in ("LEADER", "FOLLOWER")
    assert [each["_name"] for each in answers[1]["data"]] == ["n1", "n2", "n3"]
    leaders = {term: each["_name"] for term, each in answers[2]["data"].items()}
    assert leaders and leaders.get("1") == answers[3]["data"]["leader"], "the first election may have had no winner"
    (topic,) = answers[5]["TopicRecord"]["records"]
    assert topic == {"name": "orders", "topicUUID": answers[4]}


def test_limits_of_the_page_are_those_of_the_code() -> None:
    from zraft.gateway import accepted, connection, limits, users  # noqa: PLC0415
    from zraft.gateway.ui import live  # noqa: PLC0415

    text = PAGE.read_text()
    assert f"| {accepted.CONNECTIONS_MAX:,}, of which {live.PAGES_MAX:,} may be pages |" in text
    assert f"| passwords that wait for their check | {users.CHECKS_MAX};" in text
    headers = f"{connection.HEADERS_BYTES_MAX >> 10} KiB within {connection.HEADERS_S:g} s"
    assert f"| {headers}, {limits.BODY_BYTES_MAX >> 20} MiB within {limits.BODY_S:g} s |" in text


def test_table_has_all_own_metrics_and_only_real_ones() -> None:
    status = Status("n1", "ipc://a", "leader", 3, "n1", "n1", 40, 39, 41, 5, 300, True, 9.5, 1)
    status = replace(status, script_lease=LeaseView("n1", 3, 0, held=True), store_bytes=1, store_bytes_max=2)
    text = text_of(Reading(status, Counters(), [], voter_count({"n1": status}), {"cert": 0})).decode()
    real = {*re.findall(r"^# TYPE (\w+)", text, re.MULTILINE)}
    cells = re.findall(r"^\| (`.*?) \|", PAGE.read_text().partition("## Probes and metrics")[2], re.MULTILINE)
    shown = {*re.findall(r"`(\w+)`", " ".join(cells))}
    assert shown - real == set()
    assert {name.partition("_")[0] for name in real - shown} == {"etcd", "grpc", "process"}
