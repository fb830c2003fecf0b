"""pydantic's URLs and secrets are kept, and no text shows a secret. A table of SQLModel is refused."""

import traceback
from typing import Any

import msgspec
import pydantic
import pytest
from pydantic import AnyHttpUrl, AnyUrl, HttpUrl, SecretStr

import zraft
from tests.replicated.holders import AT, call, holder, holding, restarted
from zraft.errors import ConfigError, InvalidRequest, MachineFailed, WrongArgument
from zraft.machines.digest import digest_of
from zraft.machines.failures import describe_error
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.schemas import URLS, missing_from
from zraft.machines.user.versions import check_additions

SECRET = "hunter2"


class Account(pydantic.BaseModel):
    site: HttpUrl
    password: SecretStr = pydantic.Field(max_length=8)


@pytest.mark.parametrize(
    ("kind", "text"),
    [(HttpUrl, "https://bücher.example/a b"), (AnyHttpUrl, "http://a"), (AnyUrl, "redis://a:1"), (SecretStr, SECRET)],
)
def test_value_comes_back_the_same(kind, text):
    value, model = kind(text), pydantic.create_model("Item", value=(kind | None, ...))
    for annotation in (kind, str | kind, Any):
        node = holding(annotation, value)
        for each in (call(node, "echo", value), restarted(node), call(node, "look")):
            assert (type(each), each) == (kind, value)
    assert call(holding(dict[kind, model]), "echo", {text: {"value": text}}) == {value: model(value=value)}


@pytest.mark.parametrize(
    ("given", "why"), [("nope", "Invalid URL for `HttpUrl`"), ("ftp://a", "Invalid URL"), (1, "got `int`")]
)
def test_wrong_url_is_told_from_a_wrong_type(given, why):
    with pytest.raises(WrongArgument, match=why):
        call(holding(HttpUrl), "echo", given)


def test_url_keeps_an_empty_path():
    value = pydantic.TypeAdapter(AnyUrl, config={"url_preserve_empty_path": True}).validate_python("http://a")
    assert str(restarted(holding(AnyUrl, value))) == str(value)


def test_digest_tells_secrets_apart():
    assert len({digest_of(holding(SecretStr, SecretStr(each)).snapshot()) for each in "aba"}) == 2


@pytest.mark.parametrize("given", [{"password": SECRET}, {"site": "http://a", "password": SECRET * 2}, SECRET])
def test_validation_error_shows_no_secret(given):
    """For a missing field, pydantic itself shows all that was given."""
    with pytest.raises(pydantic.ValidationError, match=SECRET) as plain:
        Account.model_validate(given)
    assert SECRET not in describe_error(plain.value)
    with pytest.raises(WrongArgument, match="validation error for Account") as raised:
        call(holding(Account), "echo", given)
    assert SECRET not in "".join(traceback.format_exception(raised.value))


def test_description_hides_a_secret_that_was_assigned_as_a_str():
    model = pydantic.create_model("Login", password=(SecretStr, ...))
    node, login = holding(list[model]), model(password="a")
    login.password = SECRET
    assert node.describe(node.interface.methods["echo"].encode(([login],), {})) == "echo(value=**********)"


@pytest.mark.parametrize("kind", [str, SecretStr])
def test_schema_hides_a_secret_default_but_shows_its_change(kind):
    old, new = (holding(pydantic.create_model("A", b=(SecretStr, kind(each)))).schema for each in (SECRET, "other"))
    assert SECRET not in repr(old) and missing_from(new, old)


def test_url_is_refused_while_a_node_of_the_last_release_would_refuse_it():
    node = holding(Any, url := AnyUrl("a://b"))
    released = msgspec.structs.replace(node.schema, extras=tuple(set(node.schema.extras) - {URLS}))
    node.follow(released)
    assert not missing_from(released, node.schema)
    with pytest.raises(InvalidRequest, match="zraft 0.13"):
        call(node, "echo", url)
    with pytest.raises(MachineFailed, match="holds an object of the type AnyUrl, which cannot be stored$"):
        call(node, "first")
    with pytest.raises(TypeError, match="cannot be stored"):
        node.snapshot()


def test_annotation_of_an_error_with_a_url_is_ignored_as_by_the_last_release():
    def answer(annotation):
        error = type("Gone", (Exception,), {"__annotations__": {"where": annotation}})

        class Pages(zraft.Replicated):
            errors = (error,)

            @zraft.command
            def visit(self) -> None:
                raise error("home")

        node = Adapter(Pages)
        node.follow(msgspec.structs.replace(node.schema, extras=tuple(set(node.schema.extras) - {URLS})))
        return node.apply(node.interface.methods["visit"].encode((), {}), AT)

    assert answer(str | HttpUrl) == answer(Any) != answer(str)


@pytest.mark.medium
def test_table_of_sqlmodel_is_refused_with_advice_that_works():
    from sqlmodel import Field, SQLModel  # noqa: PLC0415 - slow to import

    class HeroBase(SQLModel):
        name: str

    class Hero(HeroBase, table=True):
        id: int | None = Field(default=None, primary_key=True)

    with pytest.raises(ConfigError, match="cannot store Hero: .*without table=True"):
        zraft.testing.machine(holder(Hero))
    check_additions("own", holding(Hero), holding(Hero).schema)  # A cluster that has the class starts.
    heroes = zraft.testing.machine(holder(HeroBase))
    with pytest.raises(WrongArgument, match="holds a Hero, .*without table=True"):
        heroes.echo(Hero(name="a"))
    assert heroes.echo(HeroBase.model_validate(Hero(name="a"))).name == "a"
