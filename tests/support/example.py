"""The hooks of the README's quick start, and the clone's ``config/cluster.yaml``, into which a user puts them."""

import re
import shlex
import subprocess
from pathlib import Path

from tests.support.sandbox import ROOT

EXAMPLE = _SHIPPED = ROOT / "config" / "cluster.yaml"
README = ROOT / "README.md"
_SAMPLES = "hooks:\n  leader: {run: ../scripts/leader.sh, inherit_env: true}\n  follower: {run: ../scripts/follower.sh, inherit_env: true}\n"


def write_hooks(place: Path) -> None:
    """Write the two hooks as the README does."""
    commands = re.findall(r"^\$ ((?:printf|chmod) .*)", README.read_text(), re.MULTILINE)
    subprocess.run(["sh", "-ec", "\n".join(commands)], cwd=place, check=True)


def hook_flags() -> list[str]:
    """Return the flags with which the README sets these hooks."""
    return shlex.split(re.findall(r"^\$ zraft job set --wait (.*stop\.sh.*)", README.read_text(), re.MULTILINE)[0])


def hooks_section() -> str:
    """Return the section ``hooks`` that a comment in the example gives for them."""
    return "hooks:\n" + "".join(re.findall(r"^# (  \w+: \{run: \.\./st.*\n)", _SHIPPED.read_text(), re.MULTILINE))


def with_hooks(text: str, section: str) -> str:
    """Return a configuration with another section ``hooks``."""
    return re.sub(r"^hooks:.*\n(?: .*\n)*", lambda _: section, text, flags=re.MULTILINE)


def shipped_text() -> str:
    """Return the text of the example as it was before a user has put hooks into it."""
    return with_hooks(EXAMPLE.read_text(), _SAMPLES)
