"""Plants a bug in the store of the node that the file ``faulty`` in the current directory names, when that node starts.

The key ``loud`` is stored under another name, which shows in the answer to its removal. The key ``quiet`` gets another value.
"""

import sys
from pathlib import Path

_NAMED = Path("faulty")
if "--id" in sys.orig_argv and _NAMED.exists() and _NAMED.read_text() == sys.orig_argv[sys.orig_argv.index("--id") + 1]:
    from zraft.machines.kv.store import KeyValueStore

    _put = KeyValueStore._put
    KeyValueStore._put = lambda self, key, value: _put(
        self, b"lost" if key == b"loud" else key, b"wrong" if key == b"quiet" else value
    )
