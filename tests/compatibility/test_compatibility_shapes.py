"""No record or enum changes by accident, since a name that looks private may be a key in a file or a message."""

import json
import subprocess
import sys

import msgspec
import pytest

from tests.compatibility.shapes import RECORD, shape_of
from tests.support.sandbox import ROOT, clean_environment


@pytest.mark.medium
def test_records_and_enums_are_as_recorded():
    """A new process keeps this one free of the modules that other tests expect not to be loaded."""
    program = "import json, tests.compatibility.shapes as shapes; print(json.dumps(shapes.shapes()))"
    found = json.loads(subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, env=clean_environment()))
    recorded = json.loads(RECORD.read_text())
    changed = {name: (shape, found.get(name)) for name, shape in recorded.items() if found.get(name) != shape}
    assert not changed, "if older versions and their data allow this change, run: python -m tests.compatibility.shapes"


def test_shape_has_the_tag_the_order_and_the_names_that_are_sent():
    class Order(msgspec.Struct, tag="run", tag_field="kind", rename={"lease": "office"}):
        seq: int
        lease: str

    assert shape_of(Order) == "struct map kind='run': seq lease=office"
