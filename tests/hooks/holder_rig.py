"""The holder of floating IPs with no address, so that it needs neither root nor a network."""

import sys

from tests.support.sandbox import ROOT

_PROGRAM = f"""
import signal, sys, types
sys.path.append({str(ROOT)!r})
from zraft.floating_ip import script
no_addresses = types.SimpleNamespace(renew=lambda: "")
sys.exit(script._hold_for(script.Service(sys.argv[1:], []), no_addresses, script._signals(signal.SIGCHLD)))
"""
HOLDER = (sys.executable, "-I", "-S", "-c", _PROGRAM)
"""The command follows."""

_SLOW_PROGRAM = f"""
import signal, sys, time, types
sys.path.append({str(ROOT)!r})
from zraft.floating_ip import script
def renew():
    print("renewing", flush=True)
    time.sleep(0.3)
    return ""
signals = script._signals(signal.SIGCHLD, signal.SIGURG)
sys.exit(script._hold_for(script.Service(sys.argv[1:], []), types.SimpleNamespace(renew=renew), signals))
"""
SLOW_HOLDER = (sys.executable, "-I", "-S", "-c", _SLOW_PROGRAM)
"""The same for a job with a stop grace. It is always busy with a renewal when a signal arrives."""
