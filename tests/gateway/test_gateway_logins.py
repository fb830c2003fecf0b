"""Tokens: who accepts them, and for how long."""

import asyncio

import pytest

from zraft.gateway import logins
from zraft.gateway.logins import TOKEN_S, Logins
from zraft.gateway.users import Right, User, hash_password

USERS = {"zoë.b": User(Right.WRITE, hash_password("pw"))}


def token_of(gateway: Logins) -> str:
    return asyncio.run(gateway.log_in("zoë.b", "pw"))


def test_token_needs_the_same_secret_and_password() -> None:
    token = token_of(Logins(USERS, b"secret"))
    assert token.isascii() and Logins(USERS, b"secret").user_of(None, token).right is Right.WRITE
    assert Logins(USERS, b"other").user_of(None, token).right is Right.NONE
    assert (
        Logins({"zoë.b": User(Right.WRITE, hash_password("new"))}, b"secret").user_of(None, token).right is Right.NONE
    )
    assert Logins({"other": USERS["zoë.b"]}, b"secret").user_of(None, token).right is Right.NONE


def test_changed_token_is_refused() -> None:
    gateway = Logins(USERS)
    name, made_at, signature = token_of(gateway).split(".")
    later = f"{name}.{int(made_at) + 1}.{signature}"
    for token in (later, f"{name}.{made_at}.", f"{name}.{made_at}.é", f"ff.{made_at}.{signature}", "..", "x"):
        assert gateway.user_of(None, token).right is Right.NONE


def test_token_lasts_while_it_is_used(monkeypatch: pytest.MonkeyPatch) -> None:
    now = [1_000_000]
    monkeypatch.setattr(logins.time, "time", lambda: now[0])
    gateway = Logins(USERS)
    token = token_of(gateway)
    for _ in range(3):
        now[0] += TOKEN_S
        assert gateway.user_of(None, token).right is Right.WRITE
    assert Logins(USERS).user_of(None, token).right is Right.NONE
    now[0] += TOKEN_S + 1
    assert [gateway.user_of(None, token).right for _ in range(2)] == [Right.NONE] * 2
