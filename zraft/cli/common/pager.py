"""Shows a long text through the user's pager."""

import os
import signal
import subprocess
import sys
from collections.abc import Mapping
from shutil import which

from zraft.cli.common.streams import print_note
from zraft.text import without_colours


def pager_of(environment: Mapping[str, str]) -> str:
    """Return the pager as a line for the shell; empty if there is none."""
    if "PAGER" in environment:
        return environment["PAGER"].strip()
    if environment.get("TERM") == "dumb":
        return ""
    return next((name for name in ("less", "more") if which(name, path=environment.get("PATH"))), "")


def page(text: str) -> None:
    """Show `text` in the pager. Print it if there is no pager, or if that fails."""
    pager = pager_of(os.environ)
    if not pager:
        print(text, end="")
        return
    shows_colours = os.path.basename(pager.split()[0]) in ("less", "cat")
    if code := _run(pager, text if shows_colours else without_colours(text)):
        print(text, end="", flush=True)
        print_note(f"the pager {pager!r} failed with exit code {code}; set PAGER to another one, or to cat")


def _run(pager: str, text: str) -> int:
    """Return the pager's exit code, or 0 after Ctrl-C.

    Ctrl-C is for the pager alone: less goes on after it, and would then share the terminal with the user's shell.
    """
    options = os.environ.get("LESS", "-FX")  # -F ends at once after a short text, and -X leaves that on the screen.
    interrupts: list[int] = []
    before = signal.signal(signal.SIGINT, lambda number, _: interrupts.append(number))
    try:
        # The trap keeps the shell alive at Ctrl-C, and -R lets less show colours.
        done = subprocess.run(  # noqa: S603 - POSIX defines PAGER as a line for the shell
            ["/bin/sh", "-c", f"trap : INT; {pager}"],
            input=text.encode(sys.stdout.encoding, "backslashreplace"),
            env={**os.environ, "LESS": f"-R {options}"},
            check=False,
        )
    finally:
        signal.signal(signal.SIGINT, before)
    return 0 if interrupts else done.returncode
