"""Follows a page of the manual from top to bottom, as a reader would, and compares what its examples print.

=========  ==================================================================================================
block      what the reader does
=========  ==================================================================================================
console    types each line after ``$`` into one shell. The exit code is 0, or that of a comment ``exit code N``.
           If lines follow, they are the output, in any order; ``...`` stands for further lines
pycon      runs it with doctest; the blocks of a page share their names
python     saves it if its first line is ``# NAME.py``; else runs it, and expects each ``# prints: LINE``
sh         saves it if its second line is ``# NAME.sh``
=========  ==================================================================================================
"""

import doctest
import re
import shutil
import socket
import subprocess
from collections import Counter
from collections.abc import Iterator
from contextlib import chdir, contextmanager
from pathlib import Path

from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.executables import write_script
from tests.support.ports import free_ports_in_a_row
from zraft import Client

VARYING = {
    r"\d{4}-\d\d-\d\dT[\d:.]+Z|\b\d\d:\d\d:\d\d\.\d{3}\b": "TIME",
    r"\b\d\d:\d\d:\d\d\b": "CLOCK",
    r"ipc://\S+": "ENDPOINT",
    r"\b[0-9a-f]{16}\b|\b[0-9a-f]{13,15}\b": "LEASE",
    r"\bn\d\b": "NODE",
    r"\b(term|pid|entry) \d+": r"\1 N",
    r"[\d.]+ ?(s|ms|bytes)\b": "AMOUNT",
    r"\b(leader exited|timeout)\b": "CAUSE",
    rf"\b({re.escape(socket.gethostname())}|web1)\b": "HOST",
}
"""What differs from run to run. In the rows of a table, so do numbers, lists of nodes, and which node leads."""
DATE_HEADING = re.compile(r"\d{4}-\d\d-\d\d \(UTC\)")
"""On a terminal, a table has the date above its rows. In the reader's file, each time has it."""
_FINISHING = re.compile(r"^zraft: note: the job is finishing .*\n?", re.MULTILINE)
"""The progress of a stop, which a command prints only if it happens to see that stop."""
ONLY_LOOKS = re.compile(
    r"((sleep \d && )?cat|ls|curl|etcdctl"
    r"|zraft (status|cluster logs|leaders|elections|locks|hooks history|job (status|logs|history)))\b"
)
"""A person types more slowly than a test, so these commands are repeated until their output is there."""


def steady(line: str) -> str:
    """Return a line without what differs from run to run."""
    is_row = "   " in line.strip() or line.strip().count("  ") > 2
    for pattern, name in VARYING.items():
        line = re.sub(pattern, name, line)
    if is_row:
        line = re.sub(r"\d+|\b(yes|no)\b", "N", re.sub(r"NODE( NODE)+", "NODE", line))
    return " ".join(line.split())


def fits(shown: list[str], printed: str) -> bool:
    shown = [line for line in shown if not DATE_HEADING.fullmatch(line)]
    wanted, found = (Counter(map(steady, lines)) for lines in (shown, printed.splitlines()))
    return wanted <= found if wanted.pop("...", 0) else wanted == found


class Reader:
    """A shell and a Python in an empty directory."""

    def __init__(self, clusters: Cluster) -> None:
        self.clusters = clusters
        self._port = free_ports_in_a_row(8)
        self._names: dict[str, object] = {}
        self._count = 0
        self._shell = subprocess.Popen(
            ["bash"],
            cwd=clusters.place,
            env=clusters.environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        clusters.pids.add(self._shell.pid)

    def follow(self, page: Path) -> None:
        for language, block in re.findall(
            r"^```(\w+)\n(.*?)^```$", self.localised(page.read_text()), re.DOTALL | re.MULTILINE
        ):
            if named := re.match(r"(?:#!/bin/sh\n)?# ([\w-]+\.(?:py|sh))\n", block):
                (self.clusters.place / named[1]).write_text(block)
            elif language == "console":
                for command, shown in re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", block, re.MULTILINE):
                    self.type(command, shown.splitlines())
            elif language == "pycon":
                self._run_doctest(page, block)
            elif language == "python":
                self._run_program(block)

    def localised(self, text: str) -> str:
        """Return a text with free ports in place of those of etcd, and of those of the tutorial."""
        text = re.sub(r"--http(?= \D)", "--http 2379", text)
        return re.sub(
            r"(?:(?<=:)|(?<=--http ))2([34])(79|8[01])\b",
            lambda port: str(self._port + 5 * (port[1] == "4") + int(port[2]) - 79),
            text,
        )

    def type(self, command: str, shown: list[str]) -> None:
        if command.startswith("etcdctl") and not shutil.which("etcdctl"):
            return
        wanted = int(code[1]) if (code := re.search(r"# exit code (\d+)", command)) else 0
        said = ""

        def works() -> bool:
            nonlocal said
            code, printed = self._run(command)
            said = f"$ {command}\n{printed}\nexit code {code}"
            if not any(_FINISHING.match(line) for line in shown):
                printed = _FINISHING.sub("", printed)
            return code == wanted and (not shown or fits(shown, printed))

        if ONLY_LOOKS.match(command):
            eventually(lambda: said, works)
        else:
            assert works(), said

    def _run(self, command: str) -> tuple[int, str]:
        self._count += 1
        output = self.clusters.place / "bin" / f"output-{self._count}"
        self._shell.stdin.write(f"{{ {command}\n}} > {output} 2>&1 < /dev/null; echo $?\n")
        self._shell.stdin.flush()
        return int(self._shell.stdout.readline()), output.read_text()

    def _run_doctest(self, page: Path, block: str) -> None:
        test = doctest.DocTestParser().get_doctest(block, self._names, page.name, None, 0)
        report: list[str] = []
        with chdir(self.clusters.place):
            doctest.DocTestRunner(verbose=False).run(test, out=report.append, clear_globs=False)
        self._names = test.globs
        assert not report, "".join(report)

    def _run_program(self, block: str) -> None:
        shown = re.findall(r"# prints: (.*)", block)
        assert shown, "a program shows what it prints"
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        with subprocess.Popen(
            ["python", "-u", "-c", block], cwd=self.clusters.place, env=self.clusters.environment, **pipes
        ) as process:
            self.clusters.pids.add(process.pid)
            assert [process.stdout.readline().rstrip("\n") for _ in shown] == shown
            process.stdin.write("\n" if "input()" in block else "")
            process.stdin.close()
            assert (process.stdout.read(), process.wait(PATIENCE_S)) == ("", 0)

    def close(self) -> None:
        for each in self._names.values():
            if isinstance(each, Client):
                each.close()
        for file in self.clusters.place.glob("*/cluster.yaml"):
            self.clusters.run("cluster", "down", "--dir", file.parent.name, code=None)
        self._shell.kill()
        self._shell.communicate()


@contextmanager
def reading(python: Path, *, from_checkout: bool) -> Iterator[Reader]:
    """Yield a reader whose commands `python` and `zraft` are those of this interpreter."""
    with temporary_cluster("zm") as clusters:
        programs = clusters.place / "bin"
        programs.mkdir()
        for name, words in (("zraft", "-P -m zraft"), ("python", "")):
            write_script(programs / name, f'exec {python} {words} "$@"')
        path = programs if from_checkout else python.parent
        clusters.environment |= {"PATH": f"{path}:{clusters.environment['PATH']}", "ETCDCTL_API": "3"}
        if not from_checkout:
            del clusters.environment["PYTHONPATH"]
            clusters.command = [str(python.with_name("zraft"))]
        reader = Reader(clusters)
        try:
            yield reader
        finally:
            reader.close()
