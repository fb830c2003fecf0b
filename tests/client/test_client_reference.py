"""The Python reference names every method and error, with parameters that exist."""

import importlib
import inspect
import itertools
import re

import pytest

from tests.manual import ROOT
from zraft import Client, DistDict, errors
from zraft.client import transactions
from zraft.client.asynchronous import AsyncKeyValueClient
from zraft.client.history import HistoryClient
from zraft.client.keys import KeysClient
from zraft.client.kv import KeyValueClient
from zraft.client.leaseclient import LeaseClient
from zraft.client.leases import Lease
from zraft.client.locks import Election, Lock
from zraft.client.members import MembersClient
from zraft.client.patterns.semaphore import Semaphore
from zraft.client.patterns.singleton import Singleton
from zraft.client.querywatch import QueryWatch
from zraft.client.watches import Watch
from zraft.cluster.embedded import ChildNode

PAGE = (ROOT / "zraft/docs/reference/python-api.md").read_text()
CLASSES = {
    "client": Client,
    "kv": KeyValueClient,
    "members": MembersClient,
    "keys": KeysClient,
    "history": HistoryClient,
    "leases": LeaseClient,
    "lease": Lease,
    "lock": Lock,
    "election": Election,
    "semaphore": Semaphore,
    "job": Singleton,
    "watch": Watch,
    "data": DistDict,
    "answers": QueryWatch,
    "node": ChildNode,
}


@pytest.mark.parametrize("noun", ["client", "kv", "members", "keys", "history"])
def test_every_method_is_on_the_page(noun: str) -> None:
    names = [name for name, found in vars(CLASSES[noun]).items() if inspect.isfunction(found)]
    missing = [name for name in names if not name.startswith(("_", "submit_")) and f"`{noun}.{name}(" not in PAGE]
    assert not missing


def test_every_call_on_the_page_fits_its_signature() -> None:
    calls = re.findall(r"[*,]\s+`(?:(\w+)\.)?(\w+)\(([^`]*)\)`", PAGE)
    assert calls
    for noun, name, arguments in calls:
        parameters = inspect.signature(getattr(CLASSES[noun] if noun else transactions, name)).parameters
        shown = [re.sub(r"^\*|=.*", "", each) for each in arguments.split(", ")]
        assert {*shown} - {""} <= parameters.keys(), name
        positional = itertools.takewhile(bool, shown)
        assert all(parameters[each].kind is not inspect.Parameter.KEYWORD_ONLY for each in positional), name


def returned_by(noun: str, name: str) -> str:
    kind = inspect.signature(getattr(CLASSES[noun], name)).return_annotation
    return re.sub(r"\w+\.|'", "", inspect.formatannotation(kind))


def test_types_on_the_page_are_those_of_the_code() -> None:
    typed = re.findall(r"`(\w+)\.(\w+)\([^`]*\)`\s+→\s+`([^`]*)`", PAGE)
    assert typed and [kind for _, _, kind in typed] == [returned_by(noun, name) for noun, name, _ in typed]


@pytest.mark.parametrize("package", ["zraft", "zraft.client", "zraft.testing", "zraft.contrib"])
def test_public_names_are_those_that_the_packages_export(package: str) -> None:
    module = importlib.import_module(package)
    listed = {*re.findall(r"`(\w+)`", "".join(re.findall(rf"(?m)^\| `{package}` \|(.*)", PAGE)))}
    assert listed and all(getattr(module, name).__name__ == name for name in listed)
    assert listed == {*getattr(module, "__all__", listed)} - {"__version__"}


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
