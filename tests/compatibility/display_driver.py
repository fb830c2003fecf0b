"""Shows the streams of `scripts/compare/displays` in each display of whichever zraft is on the PYTHONPATH, all in this process.

The commands read the files of a stopped cluster. Stand-ins spare them the wait for its nodes, and stop the clock.
A line of JSON goes to standard output for each stream and display. An exception in a display ends the program.
"""

import gc
import io
import json
import os
import shutil
import sys
from collections.abc import Iterator, Mapping
from contextlib import redirect_stderr, redirect_stdout
from fnmatch import fnmatch
from functools import cache
from pathlib import Path
from typing import Any
from unittest import mock

import msgspec
import typer.main

from tests.compatibility.display_streams import Stream, streams
from zraft import config
from zraft.admin.job import output as job_output
from zraft.cli import commands
from zraft.cli.common.event_text import event_as_text
from zraft.cli.common.recording import Recorder
from zraft.cli.monitor.layout import Look, frame
from zraft.client.observe import event_log
from zraft.client.transport import status
from zraft.errors import ZraftError
from zraft.gateway.ui.scene import Picture
from zraft.monitor.chronicle import Chronicle
from zraft.monitor.feed import Arrival
from zraft.monitor.model import MonitorModel
from zraft.wire.events import Event, as_json
from zraft.wire.requests import Outcome, RecentEvents, Reply

Outputs = Iterator[tuple[str, list[str]]]
"""The name of each display, and its lines."""

_HISTORIES = ("events", "job history", "job logs", "hooks history", "leaders", "elections")
_VIEWS = ("", "node", "votes", "log", "entries")
_SCENES = 8
"""About how often the screen and the page are drawn during a stream."""


def _outputs(stream: Stream, directory: Path) -> Outputs:
    yield from stream.of_nodes.items()
    yield "published", [json.dumps(msgspec.to_builtins(each.event), sort_keys=True) for each in stream.arrivals]
    file = _write_cluster(stream, directory)
    yield from _histories(stream, file)
    yield from _replays(stream, directory / "recording")
    yield "monitor --brief", list(_brief(stream))
    yield "screen", list(_screens(stream.nodes, stream.arrivals, is_live=True))
    recorded = [Arrival(event.wall_ms, event.wall_ms, event) for event in stream.recorded]
    yield "screen of the past", list(_screens(stream.nodes, recorded, is_live=False))
    yield "page", list(_pages(stream, file))


def _write_cluster(stream: Stream, directory: Path) -> Path:
    """Write the files that a stopped cluster has after these events; return its configuration."""
    lines = ["storage: {directory: data}", "log: {directory: log}", "supervisor: {control: 'ipc://control'}", "nodes:"]
    for node in stream.nodes:
        lines.append(f"  - {{id: {node}, peer: 'ipc://{node}.p', client: 'ipc://{node}.c', events: 'ipc://{node}.e'}}")
        own = [event for event in stream.recorded if event.node == node and event.kind != "process"]
        _write_events(directory / f"data/{node}/events/events-0000000001.jsonl", own)
    _write_events(directory / "log/supervisor.events", [event for event in stream.recorded if event.kind == "process"])
    file = directory / "cluster.yaml"
    file.write_text("\n".join([*lines, ""]))
    return file


def _write_events(file: Path, events: list[Event]) -> None:
    file.parent.mkdir(parents=True)
    file.write_bytes(b"".join(as_json(event) + b"\n" for event in events))
    os.utime(file, (0, 0))  # The time of the supervisor's record says when it was killed.


def _histories(stream: Stream, file: Path) -> Outputs:
    def answers(_config: object, request: Any, **_options: object) -> dict[str, Reply]:
        if not isinstance(request(0), RecentEvents):
            return {}
        hooks = [each.event for each in stream.arrivals if each.event.kind == "hook"]
        own = {node: [event for event in hooks if event.node == node] for node in stream.nodes}
        return {node: Reply(0, Outcome.DONE, msgspec.to_builtins(events)) for node, events in own.items()}

    now_ns = (stream.arrivals[-1].wall_ms + 1_000) * 1_000_000
    with mock.patch("time.time_ns", lambda: now_ns), mock.patch.object(job_output, "ask_nodes", answers):
        for command in _HISTORIES:
            for form in (command, f"{command} --json"):
                yield form, _run([*form.split(), "--config", str(file)])


def _replays(stream: Stream, file: Path) -> Outputs:
    with Recorder(file, "zraft", stream.nodes) as recorder:
        recorder.add(stream.arrivals)
    for flag in ("--plain", "--json", "--once"):
        yield f"monitor {flag}", _run(["monitor", "--replay", str(file), flag])


def _run(words: list[str]) -> list[str]:
    with redirect_stdout(io.StringIO()) as output, redirect_stderr(io.StringIO()) as errors:
        try:
            code = commands.run(words)
        except ZraftError as error:
            print(error, file=sys.stderr)
            code = error.exit_code
    lines = output.getvalue().splitlines()
    if "--json" in words:
        lines = [item for line in lines for item in _items(line)]
    return [*lines, *(f"stderr: {line}" for line in errors.getvalue().splitlines()), f"exit code {code}"]


def _items(text: str | bytes) -> list[str]:
    """Return a line with sorted keys for a JSON value, or for each item of an array."""
    value = json.loads(text)
    items = value if isinstance(value, list) else [value]
    return [json.dumps(item, sort_keys=True) for item in items]


def _brief(stream: Stream) -> Iterator[str]:
    chronicle = Chronicle(stream.nodes, stream.arrivals[0].now_ms)
    lines = []
    for part in _parts(stream.arrivals):
        for arrival in part:
            chronicle.add(arrival.event, arrival.now_ms)
        lines += chronicle.take(part[-1].now_ms)
    lines += chronicle.take(stream.arrivals[-1].now_ms + 60_000)
    return (f"{line.at_ms} {line.node} {line.text}" for line in lines)


def _screens(nodes: list[str], arrivals: list[Arrival], *, is_live: bool) -> Iterator[str]:
    """Yield the main view now and then, and all views at the end. Colours tell what counts as bad."""
    model = MonitorModel(nodes, counts_silence=is_live)
    for part in _parts(arrivals):
        for arrival in part:
            model.add(arrival.event, arrival.now_ms, is_past=arrival.is_past)
        scene = model.scene(part[-1].now_ms, part[-1].wall_ms)
        yield from filter(None, frame(scene, Look(), 120, 24, colour=True))
    logged = scene.lines.log if scene.lines else ()
    texts = [event_as_text(line.event, 2, brief=True) for line in logged]
    for view in _VIEWS:
        yield from filter(None, frame(scene, Look(view, chosen=0), 200, 1_000, texts=texts, colour=True))


def _pages(stream: Stream, file: Path) -> Iterator[str]:
    """Yield the parts of the page's scene that have changed, as the gateway sends them."""
    picture = Picture(config.load(file))
    sent: dict[str, bytes] = {}
    for part in _parts(stream.arrivals):
        for arrival in part:
            picture.add(arrival)
        encoded = picture.parts(part[-1].now_ms, part[-1].wall_ms)
        encoded["moves"] = msgspec.json.encode(picture.take_moves())
        encoded["known"] = msgspec.json.encode({"is_complete": picture.is_complete, "has_status": picture.has_status})
        for name, value in sorted(encoded.items()):
            if value != sent.get(name):
                yield from (f"{name}: {item}" for item in _items(value))
        sent = encoded


def _parts(arrivals: list[Arrival]) -> list[list[Arrival]]:
    size = len(arrivals) // _SCENES + 1
    return [arrivals[start : start + size] for start in range(0, len(arrivals), size)]


def _silence(_cluster_id: int, endpoints: Mapping[str, str], **_options: object) -> event_log.Past:
    return event_log.Past([], [], list(endpoints), tuple(endpoints))


def _no_answers(_cluster_id: int, nodes: Mapping[str, str], *_: object, **_options: object) -> dict[str, None]:
    return dict.fromkeys(nodes)


def main(archives: Path, pattern: str) -> None:
    read_past = event_log.read_past
    for name, module in list(sys.modules.items()):
        if name.startswith("zraft.") and vars(module).get("read_past") is read_past:
            module.read_past = _silence
    status._answers = _no_answers
    typer.main.get_command = cache(typer.main.get_command)  # Building a parser takes longer than most commands.
    gc.freeze()  # Each collection would walk through all modules again.
    directory = Path("cluster").absolute()
    for name, make in streams(archives, directory).items():
        if fnmatch(name, pattern):
            directory.mkdir()
            for display, lines in _outputs(make(), directory):
                print(json.dumps([name, display, lines]))
            shutil.rmtree(directory)


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2])
