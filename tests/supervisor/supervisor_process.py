"""``supervisor_process.py CONFIG``: runs a supervisor with `fake_node` programs instead of nodes."""

import os
import sys
from pathlib import Path

from zraft import config
from zraft.config import Config
from zraft.errors import ZraftError
from zraft.supervisor.output import Prefixer, Printer
from zraft.supervisor.supervisor import Supervisor

NODE = Path(__file__).with_name("fake_node.py")


def command(settings: Config, node_id: str) -> list[str]:
    return [sys.executable, str(NODE), settings.path, node_id, str(os.getpid())]


def main() -> int:
    settings = config.load(sys.argv[1])
    printer = Printer(1, Prefixer([node.id for node in settings.nodes], colour=False))
    try:
        return Supervisor(settings, printer, environment=os.environ, command=command).run()
    except ZraftError as error:
        print(error)
        return error.exit_code
    finally:
        printer.close(2)


if __name__ == "__main__":
    sys.exit(main())
