"""The stream of events from which the page draws: ``GET /live``.

One thread follows the cluster for all pages together, from when the first one opens. The *scene* is all that a page
shows of the cluster, and consists of named parts (see `scene`). Each page gets the whole scene first, and then the
parts that change. A page that does not read them is dropped; it reconnects by itself, and gets the whole scene again.
"""

import asyncio
import sys
import threading
import time
import traceback
from collections.abc import AsyncIterator, Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing
from typing import Any

import msgspec
from fastapi import APIRouter, FastAPI, HTTPException, Request
from fastapi.responses import StreamingResponse

from zraft.client.transport.status import refreshed
from zraft.config import Config
from zraft.config.loading import load_again
from zraft.errors import AccessDenied
from zraft.gateway.access import Right
from zraft.gateway.settings import Settings
from zraft.gateway.streaming import STREAM_HEADERS
from zraft.gateway.ui.job_card import JobReader
from zraft.gateway.ui.scene import COMMAND, Picture, refused_parts
from zraft.gateway.users import ANYBODY, User
from zraft.monitor.feed import LiveFeed
from zraft.monitor.feed_events import LOGS
from zraft.monitor.logs import LogGrid

PAGES_MAX = 1_000
"""How many pages can be open."""
BEHIND_MAX = 50
"""A page that is so many messages behind is dropped."""
URGENT_MS = 100.0
"""The shortest time between two messages."""
REFRESH_MS = 500.0
"""The time between two messages while nothing urgent happens."""
PULSE_MS = 5_000.0
"""There is a message at least this often, so that a page can tell silence from a lost connection."""
SETTLE_MS = 1_000.0
"""How long the first scene waits for an event from each node. Without this wait, all would seem to be down."""
KEEP_ALIVE_S = 15.0
"""A page gets a comment after so long without a message, so that proxies keep the connection."""
RETRY_MS = 1_000
"""After this time, a page that has lost its connection tries again."""
_URGENT = frozenset(("role", "stopping", "process", "gone", "fault", "vote", "candidacy", "hook", "supervisor"))
"""The kinds of events after which the next scene is sent early."""
_AGAIN_S = 1.0
"""How long to wait after an error before the cluster is followed again."""
_encode = msgspec.json.Encoder().encode
Send = Callable[[Mapping[str, bytes], list[dict[str, Any]]], None]
"""Takes all encoded parts of a scene, and the *moves*: the messages between nodes since the previous scene."""


def message(kind: str, data: bytes) -> bytes:
    """Return a server-sent event. JSON has no line breaks, so its data is one line."""
    return b"event: %s\ndata: %s\n\n" % (kind.encode(), data)


# -- the event loop's side ---------------------------------------------------------------------------------------------


class Page:
    """The messages that wait for one page of a user."""

    def __init__(self, user: User = ANYBODY, *, with_command: bool = False) -> None:
        self.user = user
        self.with_command = with_command
        """Whether the page may see the job's arguments."""
        self._waiting: asyncio.Queue[bytes | None] = asyncio.Queue(BEHIND_MAX)

    def put(self, news: bytes) -> bool:
        """Add a message; return False if the page is too far behind. It then gets nothing more."""
        if not self._waiting.full():
            self._waiting.put_nowait(news)
            return True
        while not self._waiting.empty():
            self._waiting.get_nowait()
        self.end()
        return False

    def end(self) -> None:
        """End the stream after what waits."""
        if self._waiting.full():
            self._waiting.get_nowait()
        self._waiting.put_nowait(None)

    async def next(self) -> bytes | None:
        """Return the next message, or a comment if there is none for a while; None at the end."""
        try:
            async with asyncio.timeout(KEEP_ALIVE_S):
                return await self._waiting.get()
        except TimeoutError:
            return b": nothing new\n\n"


class Pages:
    """All open pages, and the scene that they show."""

    def __init__(self) -> None:
        self._pages: set[Page] = set()
        self._open = 0
        """How many connections there are, with those of dropped pages that have not noticed yet."""
        self._parts: dict[str, bytes] = {}
        """The newest scene; empty while no page is open."""
        self._sent_at = 0.0

    @property
    def is_empty(self) -> bool:
        """Whether no page is open. Other threads may ask too."""
        return not self._pages

    @property
    def is_full(self) -> bool:
        """Whether no further page can be opened."""
        return self._open >= PAGES_MAX

    def send(self, parts: Mapping[str, bytes], moves: list[dict[str, Any]]) -> None:
        """Send what has changed to all pages."""
        changed = {name: part for name, part in parts.items() if self._parts.get(name) != part}
        now_ms = time.monotonic() * 1_000
        if self.is_empty or not (changed or moves or now_ms - self._sent_at >= PULSE_MS):
            return
        self._sent_at = now_ms
        self._parts |= changed
        moved = message("moves", _encode(moves)) if moves else b""
        # The same message twice: with the job's arguments, and without them.
        news = {each: scene_message(changed, with_command=each) + moved for each in (False, True)}
        # Send it to each page, and drop the pages that are too far behind.
        self._pages = {page for page in self._pages if page.put(news[page.with_command])}
        self._forget_if_empty()

    async def follow(
        self, greeting: Mapping[str, Any], user: User = ANYBODY, *, with_command: bool = False
    ) -> AsyncIterator[bytes]:
        """Yield what one page gets, beginning with `greeting`."""
        page = Page(user, with_command=with_command)
        self._pages.add(page)
        self._open += 1
        try:
            hello = b"retry: %d\n" % RETRY_MS + message("hello", _encode(greeting))
            yield hello + (scene_message(self._parts, with_command=with_command) if self._parts else b"")
            while (news := await page.next()) is not None:
                yield news
        finally:
            self._open -= 1
            self._pages.discard(page)
            self._forget_if_empty()

    def _forget_if_empty(self) -> None:
        """Forget the scene if it no longer gets any news."""
        if self.is_empty:
            self._parts.clear()

    def end(self) -> None:
        """End all streams."""
        for page in self._pages:
            page.end()

    def end_changed(self, present: Callable[[User], User | None]) -> None:
        """End the streams of the users who differ from their `present` selves, and tell those whose password is void.

        A browser may hold back the refusal of the next request, while it asks for another password.
        """
        for page in self._pages:
            user = present(page.user)
            if user is None or user.hash != page.user.hash:
                page.put(message("signed-out", b"{}"))
            if user != page.user:
                page.end()


def sees_arguments(user: User, settings: Settings, config: Config) -> bool:
    """Return whether a user may see the job's arguments.

    Without a login, that is safe only in a cluster for experiments, which fault injection marks. With ``--insecure``,
    a user without a name can be on any host.
    """
    if user.name:
        return user.right >= Right.ADMINISTER
    allows_faults = config.cluster.faults == "enabled"
    return user.right >= Right.ADMINISTER and allows_faults and not settings.insecure


def scene_message(parts: Mapping[str, bytes], *, with_command: bool) -> bytes:
    """Return the message with these parts of the scene, and the time."""
    shown = {name: msgspec.Raw(part) for name, part in parts.items() if with_command or name != COMMAND}
    return message("scene", _encode({"at_ms": time.time_ns() // 1_000_000} | shown))


# -- the thread's side -------------------------------------------------------------------------------------------------


class Watcher:
    """Follows the cluster in a thread of its own.

    The thread calls `send` with each scene, while `has_audience` returns True. If the configuration file comes to
    describe another cluster, that is followed. If that changes who may see the job's arguments, the thread first calls
    `end_pages`, so that each page comes back and is judged again.
    """

    def __init__(
        self,
        config: Config,
        has_audience: Callable[[], bool],
        send: Send,
        end_pages: Callable[[], None],
        *,
        hides_output: bool = False,
    ) -> None:
        self._hides_output = hides_output
        self.config = config
        """The configuration of the cluster that is followed."""
        self._end_pages = end_pages
        self._has_audience = has_audience
        self._send = send
        self._is_refused = False
        """Whether the cluster has refused the gateway's key, and no node was heard since."""
        self._ended = threading.Event()
        self.logs = LogGrid()
        """The newest logs of the nodes. They are read only while a page keeps setting `wants_logs`."""
        self.wants_logs = False
        self._thread = threading.Thread(target=self._run, name="live page", daemon=True)

    def start(self) -> None:
        """Begin, unless that was done before."""
        if self._thread.ident is None:
            self._thread.start()

    def end(self) -> None:
        """End the thread, and wait for it."""
        self._ended.set()
        if self._thread.ident is not None:
            self._thread.join()

    def _run(self) -> None:
        while not self._ended.is_set():
            try:
                self._follow()
                if not self._ended.is_set():
                    self._reload()
            except AccessDenied as error:  # Keep trying, since the key file may be replaced.
                if not self._is_refused:
                    _warn(f"the live page is not updated: {error}")
                self._is_refused = True
                self._send(refused_parts(self.config, str(error)), [])
                self._ended.wait(_AGAIN_S)
            except Exception:  # noqa: BLE001 - the pages are to go on once this is repaired
                traceback.print_exc()
                self._ended.wait(_AGAIN_S)

    def _reload(self) -> None:
        before = self.config
        self.config = refreshed(load_again(before.path or None))
        if self.config.cluster.faults != before.cluster.faults:
            self._end_pages()

    def _follow(self) -> None:
        """Follow one cluster until another takes its place.

        Each round of the loop has these steps:

        1. Wait for events until the next scene is due, and add them to the picture.
        2. Refresh the logs, if a page shows them.
        3. If an event is urgent, make the next scene due earlier.
        4. If the scene is due, send it. The first one waits until all nodes are heard, or for `SETTLE_MS`.
        """
        picture = Picture(self.config, hides_output=self._hides_output)
        due_ms = 0.0
        sent_ms = 0.0
        with (
            closing(LiveFeed(self.config, [node.id for node in self.config.nodes], _warn)) as feed,
            ThreadPoolExecutor(1, "job of the page") as executor,
        ):
            jobs = JobReader(self.config, executor)
            # `feed.now` returns the monotonic time and the wall time, in milliseconds.
            settled_ms = feed.now()[0] + SETTLE_MS
            while not (self._ended.is_set() or feed.is_outdated):
                arrivals = feed.take(feed.wait(max(0.0, due_ms - feed.now()[0])))
                for arrival in arrivals:
                    picture.add(arrival)
                    jobs.add(arrival.event)
                for answer in jobs.take():
                    picture.add_job(answer)
                now_ms, wall_ms = feed.now()
                if self.wants_logs or any(arrival.event.kind == LOGS for arrival in arrivals):
                    self.logs = picture.logs(now_ms, wall_ms)
                if self.wants_logs:
                    self.wants_logs = False
                    feed.want_logs(self.logs.foci)
                if any(arrival.event.kind in _URGENT for arrival in arrivals):
                    due_ms = min(due_ms, sent_ms + URGENT_MS)
                if now_ms < due_ms:
                    continue
                due_ms = now_ms + REFRESH_MS
                sent_ms = now_ms
                moves = picture.take_moves()
                self._is_refused = self._is_refused and not picture.has_status
                if self._is_refused or not (picture.is_complete or now_ms >= settled_ms):
                    due_ms = now_ms + URGENT_MS
                elif self._has_audience():
                    self._send(picture.parts(now_ms, wall_ms), moves)


def _warn(line: str) -> None:
    print(f"zraft: {line}", file=sys.stderr, flush=True)


# -- the route ---------------------------------------------------------------------------------------------------------


class Live:
    """The open pages of an application, and the thread that follows the cluster for them."""

    def __init__(self, config: Config, *, hides_output: bool) -> None:
        self._loop = asyncio.get_running_loop()
        self.pages = Pages()
        self.watcher = Watcher(
            config, lambda: not self.pages.is_empty, self._hand_over, self._end_pages, hides_output=hides_output
        )

    def _hand_over(self, parts: Mapping[str, bytes], moves: list[dict[str, Any]]) -> None:
        """Have the event loop send a scene."""
        self._loop.call_soon_threadsafe(self.pages.send, parts, moves)

    def _end_pages(self) -> None:
        """Have the event loop end all streams."""
        self._loop.call_soon_threadsafe(self.pages.end)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    """Provide the pages while the application runs."""
    live = app.state.live = Live(app.state.backend.config, hides_output=app.state.settings.hides_output)
    logins = app.state.logins
    logins.on_change.append(lambda: live.pages.end_changed(logins.present))
    yield
    live.pages.end()
    await asyncio.to_thread(live.watcher.end)


router = APIRouter(lifespan=lifespan, include_in_schema=False)


@router.get("/live")
async def follow(request: Request) -> StreamingResponse:
    """Send the scene, and what changes in it, as server-sent events."""
    live: Live = request.app.state.live
    if live.pages.is_full:
        raise HTTPException(503, f"{PAGES_MAX} pages are open already", {"Retry-After": "10"})
    live.watcher.start()
    user = request.state.user
    greeting = {"administers": user.right >= Right.ADMINISTER}
    with_command = sees_arguments(user, request.app.state.settings, live.watcher.config)
    stream = live.pages.follow(greeting, user, with_command=with_command)
    return StreamingResponse(stream, media_type="text/event-stream", headers=STREAM_HEADERS)
