"""Compares a screen with its file in ``transcripts/``. ``scripts/test tests/screens --rewrite`` writes the files."""

import re
from pathlib import Path

import pytest

FOLDER = Path(__file__).with_name("transcripts")
OLD_WORDS = re.compile(r"leader\s+script|follower\s+script|leader\s+program|may\s+fail", re.IGNORECASE)


@pytest.fixture
def transcript(request):
    """Return a function that checks the screen of a command in a situation against the file ``NAME.txt``."""

    def check(name, situation, command, screen):
        lines = [f"# {situation}", f"$ {command}", *screen.splitlines()]
        text = "".join(f"{line.rstrip()}\n" for line in lines)
        file = FOLDER / f"{name}.txt"
        if request.config.getoption("--rewrite"):
            file.write_text(text, encoding="utf-8")
        assert text == file.read_text(encoding="utf-8")
        assert not OLD_WORDS.search(screen)

    return check
