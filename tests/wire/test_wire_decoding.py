"""The first use of a type, in several threads at once."""

import subprocess
import sys

import pytest

PROGRAM = """
import sys, threading, msgspec
from zraft.wire import decoding

def kinds():
    inner = msgspec.defstruct("Inner", [(f"n{at}", "int | None", None) for at in range(30)])
    return msgspec.defstruct("Outer", [*((f"i{at}", list[inner]) for at in range(3)), ("last", int)])

VALUE = {"i0": [{"n29": 1}], "i1": [], "i2": [], "last": 7}
WAYS = {
    "convert": lambda kind: decoding.convert(VALUE, kind),
    "from_json": lambda kind: decoding.from_json(msgspec.json.encode(VALUE), kind),
    "lazy_decoder": lambda kind: decoding.lazy_decoder(kind)(msgspec.msgpack.encode(VALUE)),
}
sys.setswitchinterval(1e-6)
found = []
for kind in [kinds() for _ in range(20)]:
    ready = threading.Barrier(4)
    threads = [threading.Thread(target=lambda: (ready.wait(), found.append(WAYS[sys.argv[1]](kind).last))) for _ in range(4)]
    [each.start() for each in threads], [each.join() for each in threads]
print(sum(found))
"""


@pytest.mark.parametrize("way", ["convert", "from_json", "lazy_decoder"])
def test_threads_that_meet_a_new_type_do_not_crash(way):
    ended = subprocess.run([sys.executable, "-c", PROGRAM, way], capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stdout) == (0, f"{20 * 4 * 7}\n"), ended.stderr
