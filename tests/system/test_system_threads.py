"""Reading the stacks of other threads."""

import subprocess
import sys

import pytest

from tests.support.sandbox import clean_environment

PROGRAM = """
import gc, threading
from zraft.system.threads import current_frames

def read(done):
    for threshold in range(1, 60, 3):
        end = threading.Event()
        for _ in range(30):  # The call allocates a frame for each new thread, which starts a collection.
            threading.Thread(target=end.wait).start()
        gc.set_threshold(1_000)
        gc.collect(0)
        garbage = [threading.local()]
        garbage.append(garbage)
        del garbage
        gc.set_threshold(threshold)
        current_frames()
        end.set()
    done.append(True)

read(done := [])
threads = [threading.Thread(target=read, args=(done,)) for _ in range(3)]
[each.start() for each in threads], [each.join() for each in threads]
assert gc.isenabled() and len(done) == 4
gc.disable()
read(done)
assert not gc.isenabled()
"""


@pytest.mark.medium
def test_garbage_collection_does_not_deadlock_the_reader_of_stacks():
    """Freeing a `threading.local` needs a lock that `sys._current_frames` holds."""
    subprocess.run([sys.executable, "-c", PROGRAM], env=clean_environment(), timeout=20, check=True)
