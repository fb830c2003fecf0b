"""``zraft help WORD`` finds the sections that treat a word."""

import shlex

import pytest

from zraft.cli import commands
from zraft.cli.common.manual_search import search, sections
from zraft.errors import ConfigError


def found(query, **pages):
    manual = [section for topic, text in pages.items() for section in sections(topic, text)]
    return [section.heading for section in search(query.split(), manual)]


@pytest.mark.parametrize(
    ("word", "page"),
    [
        ("honcho", "clusters"),
        ("nginx", "hooks"),
        ("Docker", "containers"),
        ("distdict", "python"),
        ("swagger", "gateway"),
        ("fencing", "power-off"),
        ("STONITH", "power-off"),
        ("env", "commands"),
        ("scale", "clusters"),
        ("partition", "clusters"),
        ("Rolling Upgrade", "upgrading"),
        ("ELECTION_TIMEOUT_LOWER_MILLIS", "configuration"),
    ],
)
def test_best_page_comes_first_and_each_line_can_be_typed(word, page, capsys):
    assert commands.run(["help", word]) == 0
    lines = capsys.readouterr().out.splitlines()[1:]
    assert lines[0].split()[:3] == ["zraft", "help", page]
    assert len(lines) <= 5
    for line in lines:
        assert commands.run(shlex.split(line, comments=True)[1:]) == 0
        assert word.lower() in capsys.readouterr().out.lower()


@pytest.mark.parametrize("word", ["xyzzy", "", " ", "?", "(?x", "nginx xyzzy"])
def test_word_without_a_section_is_a_mistake(word):
    with pytest.raises(ConfigError, match="the manual has nothing on"):
        commands.run(["help", word])


@pytest.mark.parametrize(
    ("typo", "meant"), [("DOKCER", "docker"), ("kubernets", "kubernetes"), ("tutoral", "tutorial")]
)
def test_misspelt_word_gets_its_spelling(typo, meant):
    with pytest.raises(ConfigError, match=f"did you mean {meant}"):
        commands.run(["help", typo])


def test_punctuation_after_a_word_is_ignored():
    assert found("fox?", a="# A fox", b="# Why a hen?") == ["A fox"]


def test_heading_beats_text_and_guides_beat_the_changelog():
    pages = {"changelog": "# New fox", "a": "# Once\nfox", "b": "# Often\nfox fox fox", "c": "# A fox"}
    assert found("fox", **pages) == ["A fox", "Often", "Once", "New fox"]


def test_page_is_listed_once_with_its_best_section():
    assert found("fox", a="# Animals\nfox\n## Foxes\n## Others\nfox") == ["Foxes"]


def test_comment_in_code_is_no_heading():
    assert found("fox", a="# Code\n```sh\n# a fox\n```\n# After") == ["Code"]


def test_neither_a_link_target_nor_the_end_of_a_word_matches():
    assert found("fox", a="# A\nFirefox, and [that](fox.md)") == []
