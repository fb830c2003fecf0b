"""Passes the terminal from one process group to another, as a shell does."""

import os
import signal
import stat

from zraft.system.family import exists


def take_foreground(former: int) -> bool:
    """Let this process group read the terminal and get its signals, if group `former` does now, or none does.

    Nothing happens in a pipeline, whose other commands may need the terminal. Return whether the terminal was taken.
    """
    old_mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTTOU})  # It would stop a process in the background.
    try:
        foreground_group = os.tcgetpgrp(0)
        if stat.S_ISFIFO(os.fstat(1).st_mode) or (foreground_group != former and exists(-foreground_group)):
            return False
        os.tcsetpgrp(0, os.getpgrp())
    except OSError:
        return False  # Standard input is not the terminal of this session.
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, old_mask)
    return True
