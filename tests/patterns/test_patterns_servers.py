"""The recipes under their real servers, through a reload, a clean stop and a kill; during a job and between jobs."""

import os
import shutil
import signal
import sys
from itertools import pairwise
from pathlib import Path

import pytest

from tests.patterns.programs import RECIPES, get, works_in_one_process_and_moves
from tests.support.awaiting import PATIENCE_S, alive, eventually
from tests.support.ports import free_port

pytestmark = pytest.mark.processes
UWSGI = shutil.which("pyuwsgi", path=f"{Path(sys.executable).parent}:{os.environ.get('PATH', '')}")
needs_uwsgi = pytest.mark.skipif(UWSGI is None, reason="pyuwsgi is not installed")
STEP = """
import os, time
def step():
    os.write(1, b"begin %d\\n" % os.getpid())
    time.sleep(0.5)
    os.write(1, b"end %d\\n" % os.getpid())
"""
SUBMITTED = """
scheduler.add_listener(lambda event: print("due", event.scheduled_run_time.timestamp(), flush=True), 1 << 12)
"""
"""The mask is EVENT_JOB_EXECUTED."""


def uwsgi(module, *more):
    place = f"127.0.0.1:{free_port()}"
    return (
        UWSGI,
        "--master",
        "-p2",
        "-T",
        "--die-on-term",
        "--binary-path",  # Or a reload would leave the virtual environment.
        sys.executable,
        "--http-socket",
        place,
        "-w",
        module,
        *more,
    )


def server_of(kind, place):
    """Write a recipe with a job that takes time; return the command of its server."""
    if kind == "uvicorn":
        text = (RECIPES / "poller.py").read_text()
        text = text.replace('print(f"poll by {os.getpid()}", flush=True)', "await asyncio.to_thread(step)")
    else:
        text = (RECIPES / "scheduler.py").read_text().replace("seconds=1", "seconds=1, misfire_grace_time=3600")
        text = text.replace('lambda: print(f"report by {os.getpid()}", flush=True)', "step") + SUBMITTED
    (place / "web.py").write_text(STEP + text)
    # On a busy machine, uvicorn would abort a reload since the new worker takes more than 5 s to start.
    port = free_port()
    where = (
        (f"--port={port}", "--timeout-worker-healthcheck=40") if kind == "uvicorn" else (f"--bind=127.0.0.1:{port}",)
    )
    return (
        uwsgi("web:app", "--lazy-apps")
        if kind == "uwsgi"
        else (sys.executable, "-m", kind, "--workers=2", *where, "web:app")
    )


@pytest.mark.parametrize("moment", ["begin", pytest.param("end", marks=pytest.mark.thorough)])
@pytest.mark.parametrize("kind", ["gunicorn", "uvicorn", pytest.param("uwsgi", marks=needs_uwsgi)])
def test_jobs_neither_overlap_nor_repeat(programs, zraft_client, kind, moment):
    servers = {each.pid: each for each in (programs.start(*server_of(kind, programs.place)) for _ in "ab")}
    eventually(lambda: programs.output, lambda: len(zraft_client.locks()) == 4)
    for number in (signal.SIGHUP, signal.SIGKILL, signal.SIGTERM):
        pattern, old = rf"{moment} (\d+)\n", {each.pid for each in zraft_client.locks()}
        worker = int(programs.found(pattern, len(programs.found(pattern, 1)) + 1)[-1])
        server = servers[os.getsid(worker)]
        ending = {worker} if number == signal.SIGKILL else {each for each in old if os.getsid(each) == server.pid}
        os.kill(worker if number == signal.SIGKILL else server.pid, number)
        eventually(lambda: programs.output, lambda ending=ending: not any(map(alive, ending)))
        if number == signal.SIGKILL:
            killed = str(worker)
        count = 2 if number == signal.SIGTERM else 4
        eventually(
            lambda: programs.output,
            lambda count=count: [alive(each.pid) for each in zraft_client.locks()] == [True] * count,
        )
    server.wait(PATIENCE_S)
    steps = programs.found(r"(begin|end) (\d+)\n", len(programs.found(r"(begin|end) \d+\n", 1)) + 2)
    assert all(a == ("begin", b[1]) for a, b in pairwise(steps) if b[0] == "end"), programs.output
    if (
        kind != "uvicorn"
    ):  # Its worker ends itself by SIGTERM after the lifespan, also in the middle of a thread's step.
        assert all(b == ("end", a[1]) for a, b in pairwise(steps) if a[0] == "begin" and a[1] != killed), (
            programs.output
        )
        assert min(b - a for a, b in pairwise(map(float, programs.found(r"due ([\d.]+)", 2)))) > 0.99
    assert not [word for word in ("Traceback", "lazy-apps", "grace_s") if word in programs.output], programs.output


@needs_uwsgi
def test_client_in_the_master_of_uwsgi_names_the_fix(programs):
    programs.start(*uwsgi("flags:app"))
    programs.found("spawned uWSGI worker 2", 1)
    assert programs.output.count("start uWSGI with --lazy-apps") == 1


def test_singleton_in_the_parent_of_flasks_reloader_names_the_fix(programs):
    programs.start(sys.executable, "-m", "flask", "--app", "scheduler", "run", "--reload", f"--port={free_port()}")
    assert programs.found("reloader's parent.*--no-reload", 1)


def test_recipe_with_resume_and_pause_goes_on_working(programs, zraft_client):
    (programs.place / "web.py").write_text(
        (RECIPES / "scheduler.py").read_text().partition("job = ")[0] + "scheduler.start(paused=True)\n"
        'job = zraft.Client().singleton("scheduler", on_start=scheduler.resume, on_stop=scheduler.pause)'
    )
    programs.gunicorn("web:app")
    works_in_one_process_and_moves(programs, zraft_client, "report")


@pytest.mark.thorough
@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGTERM, signal.SIGKILL])
@pytest.mark.parametrize("recipe", ["cron", "django"])
def test_once_repeats_only_killed_work(programs, zraft_client, recipe, number):
    (programs.place / "work.py").write_text(STEP.replace("0.5", "0.5 if os.path.exists('go') else 60") + "step()")
    (programs.place / "site_settings.py").write_text(
        "import __main__\n__main__.call_command = lambda *a, **k: __import__('work')"
    )
    words = ("migrate",) if recipe == "django" else ("zraft", "once", "a", "--", sys.executable, "work.py")
    hosts = [
        programs.start(sys.executable, "-m", *words, DJANGO_SETTINGS_MODULE="site_settings", RELEASE="1")
        for _ in "abcd"
    ]
    eventually(lambda: programs.output, lambda: len(zraft_client.locks()) == 4 and "begin" in programs.output)
    (programs.place / "go").touch()
    for each in zraft_client.locks()[2::-2]:
        os.kill(each.pid, number)
    assert [each.wait(PATIENCE_S) for each in hosts].count(0) == 2
    assert programs.found(r"(begin|end) \d", 1) == ["begin", "begin", "end"]


@pytest.mark.thorough
@pytest.mark.parametrize("recipe", ["flags", "ratelimit"])
def test_flags_and_rate_limit_outlast_their_workers(programs, zraft_client, recipe):
    zraft_client.kv.put("flags/beta", "true")
    url, answers = programs.gunicorn(f"{recipe}:app"), []
    for number, boots in ((signal.SIGHUP, 6), (signal.SIGKILL, 7)):
        answers += [get(url)[:2] for _ in range(4)]
        worker = int(programs.found(r"Booting worker with pid: (\d+)", 1)[-1])
        os.kill(worker if number == signal.SIGKILL else programs.started[0].pid, number)
        programs.found("Booting worker", boots)
    answers += [get(url)[:2] for _ in range(4)]
    programs.started[0].terminate()
    assert programs.started[0].wait(PATIENCE_S) == 0
    assert answers == ([(200, "beta\n")] * 12 if recipe == "flags" else [(200, "hello\n")] * 10 + [(429, "")] * 2)
