"""A token survives copy and paste, and a damaged one is never taken for a token."""

import json
import textwrap

import msgspec
import pytest

from zraft.admin.tokens import Token, read_token
from zraft.errors import ConfigError

TOKEN = Token("zraft1", (1 << 64) - 1, bytes(range(32)), (bytes(32),), {"a": "tcp://10.0.0.1:7101"}, 1_800_000_000)
WORD = TOKEN.word


def test_token_is_one_word_that_no_shell_changes():
    assert WORD.isalnum() and WORD.isascii()
    assert TOKEN.key.hex() not in repr(TOKEN) and repr(TOKEN.key) not in repr(TOKEN)


@pytest.mark.parametrize(
    "text",
    [
        WORD,
        f"\ufeff  {WORD} \r\n",
        "\r\n   ".join(textwrap.wrap(WORD, 60)),
        " \\\n".join(textwrap.wrap(WORD, 60)),
        "\u200b".join(WORD),
        WORD.upper(),
        f"`{WORD}`.",
        json.dumps({"cluster": "zraft1", "token": WORD, "name": "token-00"}),
        f"created the cluster zraft1 in /a0\n  echo {WORD} | zraft join - --listen tcp://10.0.0.2:7100\n",
        f"{msgspec.structs.replace(TOKEN, cluster='older').word}\n{WORD}\n",
        WORD.encode("utf-16").decode(errors="ignore"),
    ],
    ids=range(11),
)
def test_token_survives_copy_and_paste(text: str):
    assert read_token(text, "TOKEN") == TOKEN


def test_token_with_any_letter_changed_or_missing_is_refused():
    """But for the last letter before the end, some of whose bits mean nothing."""
    for at in range(len("zraft1"), len(WORD) - 2):
        for changed in (WORD[:at], WORD[:at] + WORD[at + 1 :], WORD[:at] + "ab"[WORD[at] == "a"] + WORD[at + 1 :]):
            with pytest.raises(ConfigError, match="incomplete or changed") as caught:
                read_token(changed, "TOKEN")
            assert WORD[6:16] not in str(caught.value)


@pytest.mark.parametrize(
    "changed",
    [{"cluster": "\x1b[2J"}, {"nodes": {"../a": "tcp://a:1"}}, {"nodes": {"a": "a"}}, {"nodes": {}}, {"key": b""}],
)
def test_token_with_invalid_content_is_refused(changed: dict):
    with pytest.raises(ConfigError):
        read_token(msgspec.structs.replace(TOKEN, **changed).word, "TOKEN")


def test_text_without_a_token_says_where_to_get_one():
    with pytest.raises(ConfigError, match="standard input: there is no token in it; zraft init"):
        read_token("", "standard input")
