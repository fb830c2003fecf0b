"""The keeper: a small program between the guard and one hook, which makes sure that no process of the hook is left.

It is started in advance with ``python -S -E -s keeper.py``. It reads the order for its only run from standard input,
and writes reports to standard output (`protocol`). All processes that the hook starts are descendants of the keeper,
in any group or session; `run` says what holds on a system that cannot find descendants.

- It ends the hook at its timeout or on an order of the guard: SIGTERM, the grace period, then SIGKILL until no
  process is left.
- It knows when the script lease ends, and then ends the hook even if the guard is stopped and the node dead.
- When the pipe from the guard closes, it kills the hook at once.
- If it reports the end of the run and exits, no process of the hook is left. If it exits without that report, the
  guard cleans up.
- It shares the locked file of the guard (`lock`). So the next guard waits for the keeper even if this guard has died.

The loop never blocks, as in the guard.
"""

import gc
import os
import select
import sys
import types

if __name__ == "__main__":
    # Registers the packages as empty modules, as `guard` does. This makes the imports fast.
    _HERE = os.path.dirname(os.path.abspath(__file__))
    _ABOVE = (os.path.dirname(_HERE), os.path.dirname(os.path.dirname(_HERE)))
    for _name, _path in (("zraft", _ABOVE[1]), ("zraft.hooks", _ABOVE[0]), ("zraft.hooks.guard", _HERE)):
        sys.modules[_name] = types.ModuleType(_name)
        sys.modules[_name].__path__ = [_path]
    sys.path.remove(os.path.dirname(os.path.realpath(__file__)))
    gc.set_threshold(50_000)  # The imports make fewer objects, and they all stay.

from zraft.hooks.guard import children
from zraft.hooks.guard.protocol import KEEPER_ORDERS, Decoder, Message, Writer
from zraft.hooks.guard.run import Run
from zraft.hooks.guard.spawn import LOCK_FD
from zraft.system import family
from zraft.system.clock import boot_ms
from zraft.system.process_tree import kill_all_descendants
from zraft.system.timer import BootTimer

READ_BYTES = 1 << 16
REPORT_BACKLOG_BYTES_MAX = 1 << 18
"""Above this backlog, lines of output are dropped. Other reports are few, and are never dropped."""


class Keeper:
    """The event loop of a keeper, the process that supervises one hook.

    `orders` and `reports` are the non-blocking pipes from and to the guard.
    """

    def __init__(self, orders: int, reports: int) -> None:
        self._orders = orders
        self._reports = reports
        self._decoder = Decoder(KEEPER_ORDERS)
        self._writer = Writer(reports, REPORT_BACKLOG_BYTES_MAX)
        self._timer = BootTimer()
        self._wakeup = children.wakeup()
        self._poll = children.poll(orders, self._wakeup)
        self._run: Run | None = None
        self._guard_gone = False
        """The guard has exited: there are no more orders, and reports are not read."""
        self._over = False
        """No process of the run is left, and this was reported."""
        self._poll.register(reports, 0)  # Even without any event, poll reports that the reader has gone.

    def serve(self) -> None:
        """Work until no process of the run is left and, if the guard exists, this is reported."""
        while not self._finished():
            self._timer.set(self._run.due_ms() if self._run else None)
            if not self._guard_gone:
                self._poll.modify(self._reports, select.POLLOUT if self._writer.backlog_bytes else 0)
            for descriptor, _ in self._timer.wait(self._poll):
                self._handle(descriptor)
            self._turn()

    def _finished(self) -> bool:
        """Return whether to exit: no run is active, and its last report is written or has no reader."""
        return self._run is None and (self._guard_gone or (self._over and not self._writer.backlog_bytes))

    def _handle(self, descriptor: int) -> None:
        if descriptor == self._orders:
            self._read_orders()
        elif descriptor == self._reports:
            self._writer.flush()
        elif descriptor == self._wakeup:
            os.read(self._wakeup, READ_BYTES)
        elif self._run is not None:
            self._run.readable(descriptor)

    def _turn(self) -> None:
        """Continue after any event: handle the run, and report its end."""
        if self._writer.broken and not self._guard_gone:
            self._handle_guard_exit()
        if self._run is None:
            return
        self._run.act(boot_ms())
        if not self._run.reap():
            self._run.finish()
            self._run = None
            self._over = True

    def _read_orders(self) -> None:
        try:
            data = os.read(self._orders, READ_BYTES)
        except BlockingIOError:
            return
        if not data:
            self._handle_guard_exit()
            return
        orders, errors = self._decoder.feed(data)
        assert not errors, f"invalid order of the guard: {errors[0]}"
        for order in orders:
            self._carry_out(order)

    def _carry_out(self, order: Message) -> None:
        if order["kind"] == "run":
            assert self._run is None and not self._over, "a keeper has only one run"
            self._start(order)
        elif self._run is not None and order["kind"] == "until":
            self._run.deadline_ms = order["deadline_ms"]
        elif self._run is not None and order["kind"] == "park":
            self._run.park()
        elif self._run is not None:
            assert order["kind"] == "end", f"unknown order: {order['kind']}"
            self._run.end(order["reason"], order["grace_ms"])

    def _start(self, order: Message) -> None:
        try:
            self._run = Run(order, self._writer, self._poll)
        except OSError as error:
            reason = f"{order['argv'][0]}: cannot start another process: {error.strerror}"
            self._writer.put({"kind": "failed", "seq": order["seq"], "exit_code": None, "reason": reason})
            self._over = True

    def _handle_guard_exit(self) -> None:
        """Kill the hook at once, because no other process would end it."""
        self._guard_gone = True
        self._poll.unregister(self._orders)
        self._poll.unregister(self._reports)
        if self._run is not None:
            self._run.kill("guard_died")


def main() -> int:
    """Serve one run on standard input and output; return the exit code."""
    if os.isatty(0):
        print("a keeper is started by the guard of a node; run: zraft node run", file=sys.stderr)
        return 2
    orders, reports = children.claim_pipes(LOCK_FD)
    children.ignore_signals()
    family.become_subreaper()
    os.chdir("/")
    try:
        Keeper(orders, reports).serve()
    except BaseException:
        kill_all_descendants()
        raise
    return 0


if __name__ == "__main__":
    _code = main()
    sys.stderr.flush()
    # Exit without the clean-up of the interpreter, because the guard waits for this exit.
    os._exit(_code)
