"""Finds the sections of the manual that cover some words, for ``zraft help WORD``."""

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

RESULTS_MAX = 5
_MENTIONS_MAX = 3
"""The most mentions of a word that count for a section's score. Counting more would only favour long sections."""
_LAST_RESORTS = ("command-reference", "python-api", "changelog")
"""These pages name nearly everything, and explain little, so they come after the guides."""
_HEADING = re.compile(r"#+ (.+)")
_LINK_TARGET = re.compile(r"\]\([^)]*\)")


class Section(NamedTuple):
    """The text from one heading of a page up to the next."""

    topic: str
    heading: str
    text: str


class _Score(NamedTuple):
    """How well a section matches. Scores compare as tuples, so a field counts only if those above it are equal."""

    is_guide: bool
    words_in_heading: int
    mentions: int


def sections(topic: str, markdown: str) -> Iterator[Section]:
    """Yield the sections of a page. A comment in a block of code is no heading."""
    heading = topic
    lines: list[str] = []
    is_code = False
    for line in _LINK_TARGET.sub("]", markdown).splitlines():
        if line.lstrip().startswith("```"):
            is_code = not is_code
        elif not is_code and (found := _HEADING.fullmatch(line)):
            if lines:
                yield Section(topic, heading, "\n".join(lines))
            heading = found[1].replace("`", "")
            lines = [heading]
        else:
            lines.append(line)
    yield Section(topic, heading, "\n".join(lines))


def search(words: Sequence[str], manual: Iterable[Section]) -> list[Section]:
    """Return a few sections that have all the words: the best first, and only the best of each page.

    A word matches the beginning of a word in any case, so ``env`` finds ``--env-file`` and "Environment". Equally good
    sections stay in the manual's order. Punctuation after a word is ignored.
    """
    beginnings = filter(None, (word.rstrip(".,:;?!") for word in words))
    patterns = [re.compile(rf"(?<![a-z0-9]){re.escape(each)}", re.IGNORECASE) for each in beginnings]
    if not patterns:
        return []
    found = [section for section in manual if all(pattern.search(section.text) for pattern in patterns)]
    best: dict[str, Section] = {}
    for section in sorted(found, key=lambda section: _score(section, patterns), reverse=True):
        best.setdefault(section.topic, section)
    return list(best.values())[:RESULTS_MAX]


def heading_words(manual: Iterable[Section]) -> set[str]:
    """Return the words of all headings in lower case. One of them may be what a misspelt word has meant."""
    return {word for section in manual for word in re.findall(r"\w+", section.heading.lower())}


def _score(section: Section, patterns: Sequence[re.Pattern[str]]) -> _Score:
    return _Score(
        is_guide=section.topic not in _LAST_RESORTS,
        words_in_heading=sum(1 for pattern in patterns if pattern.search(section.heading)),
        mentions=sum(min(len(pattern.findall(section.text)), _MENTIONS_MAX) for pattern in patterns),
    )
