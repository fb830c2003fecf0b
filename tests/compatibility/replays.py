"""The checksums of what `random_log.py` prints at each feature level, as a release of that level has computed them.

If today's code differs, run that program with both versions on ``PYTHONPATH``, and compare the lines.
"""

import hashlib
import json
import subprocess
import sys
from pathlib import Path

from tests.support.sandbox import clean_environment

RECORD = Path(__file__).with_name("replays.json")
_PROGRAM = Path(__file__).with_name("random_log.py")
_ASK = "import zraft, zraft.raft.types as types; print(zraft.__version__, types.FEATURE_LEVEL)"


def replay(code: Path, level: int) -> list[str]:
    """Return the lines that the zraft in `code` prints for the log of a level."""
    return _python(code, str(_PROGRAM), str(level)).splitlines()


def checksum(lines: list[str]) -> str:
    """Return one checksum of all answers and snapshots."""
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()


def record_replay(code: Path) -> None:
    """Record the checksum of the newest level that the release in `code` knows, unless that level has one."""
    version, level = _python(code, "-c", _ASK).split()
    recorded = json.loads(RECORD.read_text())
    if level not in recorded:
        recorded[level] = {"release": version, "sha256": checksum(replay(code, int(level)))}
        RECORD.write_text(json.dumps(recorded, indent=1) + "\n")
        print(f"wrote {RECORD}")


def _python(code: Path, *words: str) -> str:
    environment = clean_environment() | {"PYTHONPATH": str(code)}
    return subprocess.check_output([sys.executable, *words], cwd=code, env=environment, text=True)
