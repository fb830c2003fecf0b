"""The event loop of the program `keeper`. It is apart, because Python compiles a program's own file at each start."""

import os
import select

from zraft.hooks.guard import children
from zraft.hooks.guard.protocol import KEEPER_ORDERS, Decoder, Message, Writer
from zraft.hooks.guard.run import Run
from zraft.system.clock import boot_ms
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
