"""Replays events through every display of two versions, and compares the output, and what the nodes publish.

No node is started. `display_streams.py` has the events, and `display_driver.py` the displays. The versions run one
after the other at the same paths. The order of keys in JSON does not count. The exit code is 1 if there is a difference.
"""

import argparse
import difflib
import json
import shutil
import subprocess
import sys
from collections import Counter
from pathlib import Path

from tests.compatibility.released_versions import unpack
from tests.support.sandbox import ROOT, sandbox

Outputs = dict[tuple[str, str], list[str]]
"""The lines of each stream in each display."""

_HERE = Path(__file__).parent


def copy_code(version: str, place: Path) -> None:
    """Put a working tree or a commit into `place`, with its own virtual cluster, but with this checkout's driver."""
    if Path(version, "zraft").is_dir():
        for name in ("zraft", "scripts", "config", "tests"):
            shutil.copytree(Path(version, name), place / name, symlinks=True)
    else:
        unpack(version, place, "tests")
    for file in _HERE.glob("display_*"):
        shutil.copy(file, place / "tests/compatibility")


def _observe(version: str, place: Path, streams: str) -> Outputs:
    code = place / "code"
    copy_code(version, code)
    variables = {
        "PATH": "/usr/bin:/bin",
        "HOME": str(place),
        "XDG_RUNTIME_DIR": str(place),
        "PYTHONPATH": str(code),
        "PYTHONHASHSEED": "0",
    }
    command = [sys.executable, "-m", "tests.compatibility.display_driver", str(_HERE), streams]
    done = subprocess.run(command, cwd=place, env=variables, stdout=subprocess.PIPE, text=True, check=True)
    shutil.rmtree(code)
    return {(stream, display): lines for stream, display, lines in map(json.loads, done.stdout.splitlines())}


def _changed_lines(old: list[str], new: list[str]) -> list[str]:
    lines = list(difflib.unified_diff(old, new, n=0))[2:]
    return [line for line in lines if not line.startswith("@@")]


def _print_counts(outputs: Outputs, differing: list[tuple[str, str]]) -> None:
    lines: Counter[str] = Counter()
    for (_, display), output in outputs.items():
        lines[display] += len(output)
    differences = Counter(display for _, display in differing)
    for display, count in sorted(lines.items()):
        print(f"{display:32} {count:7} lines, differs for {differences[display]} streams")


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="scripts/compare/displays", description=__doc__)
    parser.add_argument("--against", required=True, metavar="COMMIT", help="or the directory of a working tree")
    parser.add_argument("--at", default=str(ROOT), metavar="COMMIT", help="the same; default: this working tree")
    parser.add_argument("--streams", default="*", metavar="PATTERN", help="only these, such as 'service/*'")
    parser.add_argument("--show", type=int, default=6, metavar="N", help="lines of each difference; default: 6")
    options = parser.parse_args(arguments)
    with sandbox("zd") as place:
        old = _observe(options.against, place, options.streams)
        new = _observe(options.at, place, options.streams)
    if not new:
        parser.error(f"--streams: no stream matches {options.streams}")
    differing = [key for key in old | new if old.get(key) != new.get(key)]
    for stream, display in differing:
        lines = _changed_lines(old.get((stream, display), []), new.get((stream, display), []))
        print(f"{stream}: {display}: {len(lines)} lines", *lines[: options.show], sep="\n  ")
    _print_counts(new, differing)
    print(f"{len(differing)} of {len(old | new)} outputs differ")
    return 1 if differing else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
