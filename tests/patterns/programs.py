"""Starts the programs of the recipes, and reads their output."""

import os
import re
import signal
import subprocess
import sys
from itertools import pairwise
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.ports import free_port

ROOT = Path(__file__).parents[2]
RECIPES = ROOT / "scripts/examples/recipes"


class Programs:
    def __init__(self, place):
        self.place, self.started = place, []

    def start(self, *words, **variables):
        paths = {"PYTHONPATH": f"{RECIPES}:{self.place}:{ROOT}", "HOME": str(self.place)}
        with (self.place / "output").open("ab") as output:
            options = {"stdout": output, "stderr": output, "start_new_session": True}
            self.started.append(subprocess.Popen(words, cwd=self.place, env=os.environ | paths | variables, **options))
        return self.started[-1]

    def gunicorn(self, *words):
        self.start(sys.executable, "-m", "gunicorn", "--workers=3", f"--bind=127.0.0.1:{(port := free_port())}", *words)
        self.found("Booting worker", 3)
        return f"http://127.0.0.1:{port}/"

    @property
    def output(self):
        return (self.place / "output").read_text()

    def found(self, pattern, count):
        return eventually(lambda: self.output, lambda: len(got := re.findall(pattern, self.output)) >= count and got)


def get(url):
    try:
        with urlopen(url, timeout=PATIENCE_S) as answer:
            return answer.status, answer.read().decode(), answer.headers
    except HTTPError as error:
        with error:
            return error.code, "", error.headers


def works_in_one_process_and_moves(programs, client, word):
    eventually(lambda: programs.output, lambda: len(client.locks()) >= 2)
    (first,) = {*programs.found(rf"{word} by (\d+)", 2)}
    os.kill(int(first), signal.SIGTERM)
    programs.found(rf"{word} by (?!{first})(\d+)", 2)
    pids = programs.found(rf"{word} by (\d+)", 1)
    assert sum(a != b for a, b in pairwise(pids)) == 1 and "Traceback" not in programs.output
