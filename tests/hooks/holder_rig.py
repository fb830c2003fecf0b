"""The holder of floating IPs with no address, so that it needs neither root nor a network."""

import sys

from tests.support.sandbox import ROOT

_PROGRAM = f"""
import signal, sys, types
sys.path.append({str(ROOT)!r})
from zraft.floatingip import script
no_addresses = types.SimpleNamespace(renew=lambda: "")
sys.exit(script._hold_for(script.Service(sys.argv[1:], []), no_addresses, script._signals(signal.SIGCHLD)))
"""
HOLDER = (sys.executable, "-I", "-S", "-c", _PROGRAM)
"""The command follows."""
