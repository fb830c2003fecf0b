"""Gives two versions the same random commands that define a job, and compares what they save, print and would run.

No node is started; `job_driver.py` names the stand-ins. Floating IPs are drawn only for root, who gets a network
namespace for them. The versions run one after the other at the same paths, so paths and their checksums are equal.
The exit code is 1 if there is a difference.
"""

import argparse
import difflib
import json
import os
import shlex
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.compatibility.job_steps import Step, sequence
from tests.compatibility.released_versions import unpack
from tests.support.ports import free_ports_in_a_row
from tests.support.sandbox import sandbox

Observed = list[dict[str, Any]]
"""What the driver has seen after each step of a sequence."""

_DRIVER = Path(__file__).with_name("job_driver.py")
_NETWORK = """
ip link set lo up
ip link add lan0 type veth peer name lan1
ip address add 192.0.2.1/24 dev lan0
ip link set lan0 up
ip link set lan1 up
exec "$@"
"""
_IN_NETWORK = ["unshare", "--net", "sh", "-ec", _NETWORK, "sh"]


def copy_code(version: str, place: Path) -> None:
    """Put the code of a working tree or a commit into `place`."""
    if not Path(version, "zraft").is_dir():
        unpack(version, place)
        return
    for name in ("zraft", "scripts", "config"):
        shutil.copytree(Path(version, name), place / name, symlinks=True)


def _can_have_network() -> bool:
    if os.geteuid() != 0 or shutil.which("unshare") is None:
        return False
    return subprocess.run([*_IN_NETWORK, "true"], check=False).returncode == 0


def _observe(code: Path, sequences: list[list[Step]], port: int, *, has_network: bool) -> list[Observed]:
    place = code.parent
    installed = code.rename(place / "code")
    variables = {
        "PATH": f"{place}/project/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        "HOME": str(place),
        "XDG_RUNTIME_DIR": str(place),
        "PYTHONPATH": str(installed),
        "PYTHONHASHSEED": "0",
    }
    done = subprocess.run(
        [*(_IN_NETWORK if has_network else []), sys.executable, "-P", _DRIVER, place / "project", str(port)],
        input=json.dumps([[step._asdict() for step in steps] for steps in sequences]),
        cwd=place,
        env=variables,
        stdout=subprocess.PIPE,
        text=True,
        check=True,
    )
    installed.rename(code)
    return [json.loads(line) for line in done.stdout.splitlines()]


def _lines(value: Any, path: str = "") -> Iterator[str]:
    if isinstance(value, dict) and value:
        for key in sorted(value):
            yield from _lines(value[key], f"{path}/{key}")
    elif isinstance(value, list) and value:
        for each in value:
            yield from _lines(each, f"{path}[]")
    else:
        yield f"{path}: {value!r}"


def _difference(steps: list[Step], old: Observed, new: Observed) -> list[str]:
    """Return the commands up to the first difference, and that difference; nothing if there is none."""
    told = []
    for step, before, after in zip(steps, old, new, strict=True):
        told += [f"# by hand, if the file exists: hooks.{event} gets {options}" for event, options in step.edits]
        variables = "".join(f"{name}={shlex.quote(value)} " for name, value in step.variables.items())
        told.append(f"$ {variables}zraft {shlex.join(step.words)}")
        # As text, since 5 and 5.0 are equal in Python.
        if json.dumps(before, sort_keys=True) != json.dumps(after, sort_keys=True):
            lines = difflib.unified_diff([*_lines(before)], [*_lines(after)], n=0)
            return told + [line for line in lines if line.startswith(("-/", "+/"))]
    return []


def _print_counts(sequences: list[list[Step]], observed: list[Observed]) -> None:
    counts = Counter(
        (step.verb, after["code"])
        for steps, seen in zip(sequences, observed, strict=True)
        for step, after in zip(steps, seen, strict=True)
    )
    for (verb, code), count in sorted(counts.items()):
        print(f"{verb:20} exit code {code}: {count:5}")


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="scripts/compare/job-commands", description=__doc__)
    parser.add_argument("old", metavar="OLD", help="a commit, or the directory of a working tree")
    parser.add_argument("new", metavar="NEW", help="the same")
    parser.add_argument("--sequences", type=int, default=500, metavar="N", help="default: 500")
    parser.add_argument("--first", type=int, default=0, metavar="SEED", help="seed of the first sequence")
    parser.add_argument("--show", type=int, default=5, metavar="N", help="differences to print; default: 5")
    options = parser.parse_args(arguments)
    has_network = _can_have_network()
    if not has_network:
        print("--floating-ip is left out: it needs root, unshare and ip")
    seeds = range(options.first, options.first + options.sequences)
    sequences = [sequence(seed, has_network=has_network) for seed in seeds]
    port = free_ports_in_a_row(3)
    with sandbox("zj") as place:
        copy_code(options.old, place / "old")
        copy_code(options.new, place / "new")
        old = _observe(place / "old", sequences, port, has_network=has_network)
        new = _observe(place / "new", sequences, port, has_network=has_network)
    compared = zip(seeds, map(_difference, sequences, old, new, strict=False), strict=True)
    differences = [(seed, lines) for seed, lines in compared if lines]
    for seed, lines in differences[: options.show]:
        print(f"seed {seed}:", *lines, sep="\n  ")
    _print_counts(sequences, new)
    print(f"{len(differences)} of {len(sequences)} sequences differ")
    return 1 if differences else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
