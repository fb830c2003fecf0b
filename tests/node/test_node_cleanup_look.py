"""A request waits for a fresh look at the follower hook, but not for a disk that hangs."""

import threading
from types import SimpleNamespace

from zraft.node import cleanup_look
from zraft.node.background_reads import BackgroundReads
from zraft.node.cleanup_look import LOOK_MS_MAX, CleanupLook


def test_request_goes_on_with_the_last_result_while_the_disk_hangs(monkeypatch):
    watch = SimpleNamespace(cleanup_obstacle="the last result")
    scripts = SimpleNamespace(
        job=SimpleNamespace(checks=SimpleNamespace(preflight=watch)),
        scheduler=SimpleNamespace(life=SimpleNamespace(is_holder=True)),
        cleanup_needs="a hook",
    )
    answers = threading.Event()
    monkeypatch.setattr(cleanup_look, "cleanup_obstacle", lambda needs: answers.wait())
    reads = BackgroundReads()
    served = []
    CleanupLook(scripts, reads, SimpleNamespace(now_ms=lambda: 0)).before(lambda: served.append(watch.cleanup_obstacle))
    reads.finish(LOOK_MS_MAX - 1)
    assert served == []
    reads.finish(LOOK_MS_MAX)
    answers.set()
    assert served == ["the last result"]
