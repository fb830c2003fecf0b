"""Drives a headless Chromium over its DevTools protocol, through a pipe."""

import base64
import fcntl
import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.support.awaiting import PATIENCE_S, eventually

PROGRAM = shutil.which("chromium") or shutil.which("chromium-browser") or shutil.which("google-chrome")
"""The browser; None if there is none."""
NAME = "ops.test"
"""A name for 127.0.0.1 that the browser does not trust as it trusts its own machine."""
_OPTIONS = (
    *(f"--host-resolver-rules=MAP {NAME} 127.0.0.1", "--no-proxy-server"),
    *("--headless=new", "--disable-gpu", "--remote-debugging-pipe", "--no-first-run"),
    *("--disable-background-networking", "--disable-component-update", "--disable-sync"),
    *(["--no-sandbox"] if os.geteuid() == 0 else []),  # Chromium does not start as root otherwise.
)
_START = 'exec "$0" "$@" 3<&{} 4>&{}'
"""Chromium reads commands from descriptor 3, and writes answers to 4."""


class PageReplaced(Exception):
    """The tab has gone to another page before the old one answered."""


class Browser:
    """A running Chromium."""

    def __init__(self, profile: Path) -> None:
        assert PROGRAM is not None, "there is no browser"
        theirs, self._commands = _high_pipe()
        self._answers, their_answers = _high_pipe()
        self._process = subprocess.Popen(
            ["bash", "-c", _START.format(theirs, their_answers), PROGRAM, *_OPTIONS, f"--user-data-dir={profile}"],
            pass_fds=(theirs, their_answers),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        os.close(theirs)
        os.close(their_answers)
        self._read = b""
        self._count = 0
        self.events: list[dict[str, Any]] = []
        """What the browser has reported unasked, up to its last answer."""

    def ask(self, method: str, session: str | None = None, **parameters: Any) -> dict[str, Any]:
        """Send a command; return its result."""
        self._count += 1
        command = {"id": self._count, "method": method, "params": parameters}
        os.write(self._commands, json.dumps(command | ({"sessionId": session} if session else {})).encode() + b"\0")
        while (answer := self._next()).get("id") != self._count:
            self.events.append(answer)
        if answer.get("error", {}).get("message") == "Inspected target navigated or closed":
            raise PageReplaced(method)
        assert "error" not in answer, (method, answer)
        return answer["result"]

    def _next(self) -> dict[str, Any]:
        while b"\0" not in self._read:
            piece = os.read(self._answers, 1 << 20)
            assert piece, "the browser has ended"
            self._read += piece
        message, _, self._read = self._read.partition(b"\0")
        return json.loads(message)

    def open(self, url: str, **look: Any) -> Tab:
        """Return a new tab with that page."""
        target = self.ask("Target.createTarget", url="about:blank")["targetId"]
        tab = Tab(self, self.ask("Target.attachToTarget", targetId=target, flatten=True)["sessionId"])
        tab.look(**look)
        tab.ask("Page.navigate", url=url)
        return tab

    def close(self) -> None:
        self.ask("Browser.close")
        self._process.wait(PATIENCE_S)
        os.close(self._commands)
        os.close(self._answers)


class Tab:
    """One open page."""

    def __init__(self, browser: Browser, session: str) -> None:
        self._browser = browser
        self._session = session

    def ask(self, method: str, **parameters: Any) -> dict[str, Any]:
        return self._browser.ask(method, self._session, **parameters)

    def events(self, method: str) -> list[dict[str, Any]]:
        """Return the parameters of this tab's events of one kind. Their domain must be enabled."""
        self.run("0")
        own = [each for each in self._browser.events if each.get("sessionId") == self._session]
        return [each["params"] for each in own if each.get("method") == method]

    def look(self, width: int = 1400, height: int = 900, scheme: str = "light", *, still: bool = False) -> None:
        """Set the size of the window, and what its user prefers."""
        self.ask(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=1 if width > 800 else 2,
            mobile=width <= 800,
        )
        wishes = {"prefers-color-scheme": scheme, "prefers-reduced-motion": "reduce" if still else "no-preference"}
        features = [{"name": name, "value": value} for name, value in wishes.items()]
        self.ask("Emulation.setEmulatedMedia", features=features)

    def run(self, program: str) -> Any:
        """Return the value of a JavaScript expression."""
        found = self.ask("Runtime.evaluate", expression=program, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in found, found
        return found["result"].get("value")

    def text(self, selector: str = "body") -> str:
        """Return the text that a user sees there; on the new page, if one is just arriving."""
        try:
            return self.run(f"document.querySelector({json.dumps(selector)})?.innerText ?? ''")
        except PageReplaced:
            return self.text(selector)

    def back(self) -> None:
        """Press the browser's button Back. With ``history.back()``, a page can be gone before it answers."""
        history = self.ask("Page.getNavigationHistory")
        self.ask("Page.navigateToHistoryEntry", entryId=history["entries"][history["currentIndex"] - 1]["id"])

    def until(self, selector: str, words: str) -> str:
        """Wait until an element shows these words."""
        eventually(lambda: f"{words!r} in {self.text(selector)!r}", lambda: words in self.text(selector))
        return self.text(selector)

    def photograph(self, path: Path, *, whole: bool = True) -> None:
        """Write a picture of the page."""
        picture = self.ask("Page.captureScreenshot", captureBeyondViewport=whole, **(self._whole() if whole else {}))
        path.write_bytes(base64.b64decode(picture["data"]))

    def _whole(self) -> dict[str, Any]:
        size = self.ask("Page.getLayoutMetrics")["cssContentSize"]
        return {"clip": {"x": 0, "y": 0, "width": size["width"], "height": size["height"], "scale": 1}}


@contextmanager
def browsing() -> Iterator[Browser]:
    """Yield a browser with an empty profile."""
    with tempfile.TemporaryDirectory(prefix="zb", dir="/tmp", ignore_cleanup_errors=True) as profile:
        browser = Browser(Path(profile))
        try:
            yield browser
        finally:
            browser.close()


def _high_pipe() -> tuple[int, int]:
    """Return a pipe whose descriptors are not among those that Chromium gets."""
    ends = os.pipe()
    high = tuple(fcntl.fcntl(end, fcntl.F_DUPFD_CLOEXEC, 10) for end in ends)
    for end in ends:
        os.close(end)
    return high[0], high[1]
