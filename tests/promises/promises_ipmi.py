"""An IPMI controller on loopback, simulated by pyghmi. Its "power off" kills the processes that it was given.

python -m tests.promises.promises_ipmi ADDRESS PORT HOST RECORD PID...
"""

import sys
from contextlib import suppress

import psutil
from pyghmi.ipmi.bmc import Bmc

USER = "zraft"
PASSWORD = "your password"  # That of the manual's example.


class Controller(Bmc):
    """The controller of one host. It appends ``off HOST`` to the record."""

    def __init__(self, address: str, port: str, host: str, record: str, *pids: str) -> None:
        super().__init__({USER: PASSWORD}, port=int(port), address=address)
        self._host = host
        self._record = record
        self._processes = [psutil.Process(int(pid)) for pid in pids]
        self._state = "on"

    def get_power_state(self) -> str:
        return self._state

    def power_off(self) -> None:
        for process in self._processes:
            with suppress(psutil.NoSuchProcess):
                process.kill()
        self._state = "off"
        with open(self._record, "a") as record:
            print("off", self._host, file=record)


if __name__ == "__main__":
    controller = Controller(*sys.argv[1:])
    print("listening", flush=True)
    controller.listen()
