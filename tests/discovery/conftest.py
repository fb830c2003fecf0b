"""The fixture `name`."""

import os

import pytest

from tests.discovery import named_rig
from zraft.discovery import resolver
from zraft.wire import names


@pytest.fixture
def name(tmp_path, monkeypatch):
    """Return a name that does not exist yet. This process has the variables of a replica, and no others."""
    made = named_rig.Name(tmp_path)
    for key in [key for key in os.environ if key.startswith("ZRAFT_")]:
        monkeypatch.delenv(key)
    for key, value in made.variables.items():
        monkeypatch.setenv(key, value)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(names, "look_up", named_rig.look_up)
    for module, table in ((names, "_hosts"), (names, "finders"), (resolver, "_resolvers")):
        monkeypatch.setattr(module, table, {})
    yield made
    made.close()
    for each in resolver._resolvers.values():
        each.stop()
