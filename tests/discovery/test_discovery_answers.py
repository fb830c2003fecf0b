"""When the answers of a name server count together, and when the newest one counts alone."""

from random import Random

import pytest

from zraft.discovery.answers import STEADY_S, RecentAnswers


def drawn(answers: RecentAnswers, random: Random, addresses: str, seconds: range) -> list[str]:
    """Answer three of the addresses once a second; return those that count each time."""
    counted = []
    for now in seconds:
        answers.add(tuple(random.sample(addresses, 3)), now)
        counted.append("".join(sorted(answers.addresses)))
    return counted


@pytest.mark.parametrize("addresses", ["abcd", "abcde", "abcdefghi"])
def test_partial_answers_never_lose_an_address(addresses):
    answers = RecentAnswers()
    assert {*drawn(answers, Random(1), addresses, range(10_000))[60:]} == {addresses}
    assert answers.are_partial


def test_address_that_partial_answers_no_longer_have_is_forgotten():
    answers, random = RecentAnswers(), Random(1)
    drawn(answers, random, "abcde", range(100))
    assert drawn(answers, random, "abcd", range(100, 160))[-1] == "abcd"


def test_answer_that_stays_the_same_is_whole():
    answers, random = RecentAnswers(), Random(1)
    drawn(answers, random, "abcde", range(100))
    counted = drawn(answers, random, "abc", range(100, 101 + int(STEADY_S)))
    assert (counted[0], counted[-1], answers.are_partial) == ("abcde", "abc", False)


@pytest.mark.parametrize(
    "story",
    [
        pytest.param("abcde abc abcde abc abcde abc abcde abc", id="scaled"),
        pytest.param("abc bcd cde def efg fgh", id="replaced"),
        pytest.param("abc bc abc ac abc ab abc bc abc", id="restarted"),
        pytest.param("abc abd acd bcd", id="addresses used again"),
    ],
)
def test_whole_answer_counts_alone(story):
    answers = RecentAnswers()
    for now, answer in enumerate(story.split()):
        answers.add(tuple(answer), now)
        assert answers.addresses == tuple(answer)


def test_returns_long_apart_are_not_added_up():
    answers = RecentAnswers()
    for number, answer in enumerate(["abc", "abd"] * 10):
        answers.add(tuple(answer), number * STEADY_S)
        assert answers.addresses == tuple(answer)
