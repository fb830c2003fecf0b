"""The normal form of a gateway's URL, the settings of one node, and the removal of a list item."""

import pytest

from zraft.config import Config, Node, endpoints
from zraft.config.edit import without
from zraft.config.effective import DEFAULT_OF_UP, Setting, settings_of


@pytest.mark.parametrize(
    ("text", "normal"),
    [("https://localhost:0443/", "https://localhost:443"), ("http://localhost:80", "http://127.0.0.1:80")],
)
def test_url_keeps_the_name_localhost_only_for_tls(text, normal):
    assert endpoints.url(text) == normal


def test_default_of_up_equals_no_value_and_its_own_value():
    default = Setting("enabled", DEFAULT_OF_UP)
    assert default.equals(Setting())
    assert default.equals(Setting("enabled", "--flag"))
    assert not default.equals(Setting("disabled", "--flag"))


def test_settings_of_one_node_leave_out_the_other_nodes():
    config = Config(nodes=tuple(Node(name, "ipc:///p", "ipc:///c", "ipc:///e") for name in ("n1", "n2")))
    assert {key.split(".")[1] for key in settings_of(config, "n1") if key.startswith("nodes.")} == {"n1"}


def test_removal_takes_the_line_of_a_list_item_or_a_key():
    assert without("a:\n  - 1\n  - 2\n", ("a", 0)) == "a:\n  - 2\n"
    assert without("a: 1\nb: 2\n", ("a",)) == "b: 2\n"
