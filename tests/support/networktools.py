"""The condition of tests that make network namespaces of their own."""

import os
import shutil

import pytest


def needs_root_and(*tools: str, untested: str) -> pytest.MarkDecorator:
    """Return a mark that skips tests without root or one of `tools`, and says what is `untested` then."""
    return pytest.mark.skipif(
        os.geteuid() != 0 or not all(map(shutil.which, tools)),
        reason=f"NOT ROOT, OR WITHOUT {', '.join(tools)}, so {untested} not tested: apt-get install iproute2 nftables",
    )
