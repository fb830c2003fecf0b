"""The Python reference is up to date, and names every method and error."""

import importlib
import inspect
import re

import pytest

from scripts.manual import python_reference
from tests.support.manual import ROOT
from zraft import Client, client, errors
from zraft.client.asynchronous import AsyncKeyValueClient
from zraft.client.history import HistoryClient
from zraft.client.keys import KeysClient
from zraft.client.kv import KeyValueClient
from zraft.client.members import MembersClient

PAGE = (ROOT / "zraft/docs/reference/python-api.md").read_text()
CLASSES = {
    "client": Client,
    "kv": KeyValueClient,
    "members": MembersClient,
    "keys": KeysClient,
    "history": HistoryClient,
}


@pytest.mark.parametrize("noun", CLASSES)
def test_every_method_is_on_the_page(noun: str) -> None:
    names = [name for name, found in vars(CLASSES[noun]).items() if inspect.isfunction(found)]
    missing = [name for name in names if not name.startswith(("_", "submit_")) and f"`{noun}.{name}(" not in PAGE]
    assert not missing


def test_page_is_not_stale() -> None:
    assert python_reference.page() == PAGE, "run scripts/manual/python_reference.py"


def test_page_has_no_markup_of_docstrings_and_no_internal_names() -> None:
    assert not re.findall(r"(?<!`)``(?!`)| ---|^---|:::|:\w+:`| at 0x|\b_[a-zA-Z]\w+|`\w+_MAX`", PAGE, re.MULTILINE)


def test_results_have_public_types() -> None:
    shown = {*re.findall(r"\b[A-Z]\w+", " ".join(re.findall(r"→\s+`([^`]*)`", PAGE)))}
    assert shown - {*client.__all__} == {
        "Any",
        "AsyncGenerator",
        "Future",
        "ItemsView",
        "Iterator",
        "KeysView",
        "None",
        "ValuesView",
    }


@pytest.mark.parametrize("name", ["missing", "__init__"])
def test_member_that_is_gone_or_has_no_docstring_is_an_error(name: str) -> None:
    with pytest.raises((AttributeError, ValueError), match=name):
        python_reference.expand(f"::: members zraft.Client client {name}")


@pytest.mark.parametrize("package", ["zraft", "zraft.client", "zraft.testing", "zraft.contrib"])
def test_public_names_are_those_that_the_packages_export(package: str) -> None:
    module = importlib.import_module(package)
    listed = {*re.findall(r"`(\w+)`", "".join(re.findall(rf"(?m)^\| `{package}` \|(.*)", PAGE)))}
    assert listed and all(getattr(module, name).__name__ == name for name in listed)
    assert listed == {*(getattr(module, "__all__", None) or listed)} - {"__version__"}


def test_each_operation_of_the_store_has_its_twins() -> None:
    for name, method in vars(KeyValueClient).items():
        if hasattr(method, "build") and name != "watch":
            twin = inspect.signature(getattr(KeyValueClient, f"submit_{name}"))
            assert twin.parameters == inspect.signature(method).parameters
            assert inspect.iscoroutinefunction(getattr(AsyncKeyValueClient, name))


def test_every_error_of_a_client_is_explained() -> None:
    page = (ROOT / "zraft/docs/python/python.md").read_text()
    of_nodes = (errors.ProtocolError, errors.StorageError)
    kinds = [kind for kind in vars(errors).values() if isinstance(kind, type) and not issubclass(kind, of_nodes)]
    assert not [kind for kind in kinds if f"`{kind.__name__}`" not in page]
