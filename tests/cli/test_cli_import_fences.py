"""What `zraft kv import` does with the keys of `zraft fence`."""

import json
from unittest.mock import Mock

import pytest

from zraft.admin.fencing import Fenced
from zraft.cli.kv import transfer
from zraft.config.schema import Limits

EXPORT = [
    {"key": "fence/nightly", "value": "400"},
    {"key": "fence/colour", "value": "green"},
    {"key": "garden/fence/height", "value": "2"},
]


@pytest.fixture
def imported(tmp_path):
    """Give a function that returns the keys that an import writes."""

    def run(entries, **options):
        client = Mock(limits=Limits())
        (file := tmp_path / "keys").write_text(json.dumps(entries))
        done = transfer.import_file(client, str(file), None, with_leased=False, **options)
        assert done.imported + done.left_out == len(entries)
        return [put.key for call in client.kv.transaction.call_args_list for put in call.kwargs["then"]]

    return run


def test_import_leaves_out_tokens_and_names_the_flag(imported, capfd):
    assert imported(EXPORT) == [b"fence/colour", b"garden/fence/height"]
    note = capfd.readouterr().err
    assert "left out 1 key" in note and "fence/nightly" in note and "--fences" in note


def test_flag_keeps_the_tokens(imported, capfd):
    assert len(imported(EXPORT, with_fences=True)) == len(EXPORT)
    assert not capfd.readouterr().err


def test_key_of_another_store_is_no_fence(imported):
    assert imported([{"key": "fence/nightly", "flags": 0, "value": "NDAw"}]) == [b"fence/nightly"]


def test_refused_fence_names_its_key():
    assert "the key fence/nightly " in str(Fenced("nightly", 2, 400))
