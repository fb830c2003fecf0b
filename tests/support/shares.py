"""Divides the test files into a core, which continuous integration runs for each commit, and shares, which take turns.

A file that is not in the core belongs to the share that its name gives. So a new file needs no entry here.
"""

from hashlib import sha256

CORE = "core"
SHARES = ("1", "2", "3", "4", "5")
CORE_FILES = {
    "project/test_manual.py": "the examples of the README and the tutorial",
    "promises/test_promises_paused_scripts.py": "the guarantee",
    "promises/test_promises_overlaps.py": "the guarantee",
    "promises/test_promises_writes.py": "durability under SIGKILL",
    "compatibility/test_compatibility_interface.py": "the released interface",
    "compatibility/test_compatibility_data.py": "the released data",
    "compatibility/test_compatibility_full.py": "the released data",
    "compatibility/test_compatibility_installation.py": "the upgrade from the last release",
    "compatibility/test_compatibility_rolling.py": "the upgrade from the last release",
    "project/test_workshop.py": "that core and shares leave no test out",
}
"""Each file of the core, with what it shows."""


def share_of(file: str) -> str:
    """Return `CORE` or one of `SHARES` for a test file, whose path begins below ``tests/``."""
    if file in CORE_FILES:
        return CORE
    return SHARES[int.from_bytes(sha256(file.encode()).digest()) % len(SHARES)]
