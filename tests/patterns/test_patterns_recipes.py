"""The programs of ``scripts/examples/recipes``, with the real packages."""

import os
import re
import signal
import sqlite3
import sys
import time
from contextlib import closing
from datetime import datetime
from itertools import pairwise
from pathlib import Path

import pytest

from tests.patterns.programs import RECIPES, get, works_in_one_process_and_moves
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.manual import ROOT
from tests.support.ports import free_port
from zraft.client.patterns.attempt_list import last_attempts

processes = pytest.mark.processes


def test_page_shows_the_programs():
    page, programs = (
        (ROOT / "zraft/docs/python/recipes.md").read_text().partition("## Test your")[0].partition("\n## ")[2],
        "",
    )
    for each in filter(Path.is_file, RECIPES.iterdir()):
        programs += each.read_text()
    shown = re.findall(r"^```\w+\n(.*?)\n```$", page, re.DOTALL | re.MULTILINE)
    shown = [each for each in shown if not each.startswith("async def locked")]  # test_patterns_fastapi.py runs it.
    assert len(shown) == 7 and not [part for each in shown for part in each.split("\n\n") if part not in programs]


@processes
def test_apscheduler_in_the_master_of_gunicorn(programs, zraft_client):
    for _ in range(2):
        programs.gunicorn("scheduler:app", "--preload")
    works_in_one_process_and_moves(programs, zraft_client, "report")


@processes
def test_fastapi(programs, zraft_client):
    programs.start(sys.executable, "-m", "uvicorn", "--workers=2", f"--port={free_port()}", "poller:app")
    works_in_one_process_and_moves(programs, zraft_client, "poll")


@processes
def test_django_migrates_once(programs):
    (programs.place / "site_settings.py").write_text(
        "INSTALLED_APPS = ['django.contrib.contenttypes', 'django.contrib.auth']\n"
        "DATABASES = {'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': 'db'}}\n"
    )
    hosts = [
        programs.start(sys.executable, "-m", "migrate", DJANGO_SETTINGS_MODULE="site_settings", RELEASE="1")
        for _ in "abc"
    ]
    assert [each.wait(PATIENCE_S) for each in hosts] == [0] * 3 and programs.output.count("Running migrations") == 1
    with closing(sqlite3.connect(programs.place / "db")) as database:
        assert database.execute("select count(*) from auth_user").fetchone() == (0,)


@processes
def test_celery_sends_no_run_twice_when_its_beat_is_killed_or_stopped(programs, zraft_client):
    for _ in range(3):
        programs.start(
            sys.executable, "-m", "celery", "-A", "tasks", "beat", "-S", "zraft.contrib.celery:Scheduler", "-l", "info"
        )
    eventually(lambda: programs.output, lambda: len(zraft_client.locks()) == 3)
    sending = r"\[([^]]*): INFO/\w+\] Scheduler: Sending due task report"
    for number in (signal.SIGKILL, signal.SIGTERM):
        count = len(programs.found(sending, 1))
        os.kill(zraft_client.locks()[0].pid, number)
        sent = programs.found(sending, count + 2)
    gaps = [(b - a).total_seconds() for a, b in pairwise(map(datetime.fromisoformat, sent))]
    print("seconds between the runs:", gaps)
    assert min(gaps) > 1 and max(gaps) < 20 and "Traceback" not in programs.output
    assert re.search(
        rf'"count":({len(sent)}|{len(sent) + 1})\b', zraft_client.kv.get("celery-beat.tasks.runs/report").decode()
    )


@processes
def test_cron_line_runs_once_a_day(programs, zraft_client):
    line = (RECIPES / "crontab").read_text().splitlines()[-1].split(maxsplit=5)[-1]
    assert not re.search(r"(?<!\\)%", line), "cron ends the command there"
    line = line.replace("\\%", "%").replace("/usr/local/bin/zraft", f"{sys.executable} -m zraft")
    hosts = [programs.start("sh", "-c", line.replace("/usr/local/bin/report", "echo report")) for _ in "abc"]
    assert [each.wait(PATIENCE_S) for each in hosts] == [0] * 3
    assert programs.output == "report\n" * len(last_attempts(zraft_client, b"report/2")) != ""


@processes
def test_rate_limit_is_shared(programs):
    url = programs.gunicorn("ratelimit:app")
    answers = [get(url) for _ in range(14)]
    assert [code for code, _, _ in answers] == [200] * 10 + [429] * 4
    assert 0 < float(answers[-1][2]["X-RateLimit-Reset"]) - time.time() <= 61


@processes
def test_slowapi_takes_a_file_and_a_prefix(zraft_config, zraft_client):
    from limits import parse  # noqa: PLC0415 - slow to import
    from slowapi import Limiter  # noqa: PLC0415

    import zraft.contrib.limits  # noqa: F401, PLC0415

    window, limit = Limiter(str, storage_uri=f"zraft://{zraft_config}?prefix=app/").limiter, parse("2/hour")
    assert [window.hit(limit, who) for who in "aaab"] == [True, True, False, True] and not window.test(limit, "a")
    window.clear(limit, "a")
    assert window.test(limit, "a") and len(zraft_client.kv.list("app/")) == 1 == window.storage.reset()
    assert window.storage.check()
    window.storage.client.close()
    assert not window.storage.check()


@processes
@pytest.mark.parametrize("more", [(), ("--preload",)])
def test_flag_reaches_all_workers(programs, zraft_client, more):
    url = programs.gunicorn("flags:app", *more)
    assert {get(url)[1] for _ in range(20)} == {"stable\n"}
    zraft_client.kv.put("flags/beta", b"true")
    eventually("all have it", lambda: {get(url)[1] for _ in range(20)} == {"beta\n"})
