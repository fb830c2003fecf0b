"""The files of the page: what they are served as, and what they may do."""

import re

import pytest

from tests.gateway.gateway_rig import Gateway
from zraft.gateway.ui.page import FILES


@pytest.mark.parametrize(("path", "media_type"), [(path, media_type) for path, (_, media_type) in FILES.items()])
def test_file_has_type_and_policy(gateway: Gateway, path: str, media_type: str) -> None:
    answer = gateway.get(path)
    assert (answer.code, answer.headers["content-type"]) == (200, media_type)
    policy = answer.headers["content-security-policy"]
    assert "default-src 'none'" in policy and "unsafe" not in policy and "http" not in policy
    assert answer.headers["x-content-type-options"] == "nosniff"


def test_unchanged_file_is_not_sent_again(gateway: Gateway) -> None:
    first = gateway.get("/page.js")
    again = gateway.get("/page.js", If_None_Match=first.headers["etag"])
    assert (again.code, again.text) == (304, "")
    assert gateway.get("/page.js", If_None_Match='"other"').code == 200


def test_page_needs_nothing_from_elsewhere(gateway: Gateway) -> None:
    for path in FILES:
        text = gateway.get(path).text
        addresses = set(re.findall(r"(?:https?:)?//[\w.]+\.\w+[\w./]*", text))
        assert addresses <= {"http://www.w3.org/2000/svg"}, path


@pytest.mark.parametrize("path", [path for path in FILES if path.endswith(".js")])
def test_program_makes_no_markup_of_text(gateway: Gateway, path: str) -> None:
    program = gateway.get(path).text
    assert not re.search(r"innerHTML|outerHTML|insertAdjacentHTML|document\.write|eval\(", program)
