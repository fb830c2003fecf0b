"""A program that loads the configured state machines as a node would, and prints why that fails, or warnings.

It reads a pair as JSON from standard input: the `Config`, and whether the cluster is new. `zraft cluster up` runs it,
since the user's code must not run in the supervisor, and needs the environment of the nodes.
"""

import json
import os
import sys

import msgspec

from zraft.config import Config
from zraft.errors import ConfigError
from zraft.machines.registry import mount
from zraft.machines.user.versions import check_for_new_cluster
from zraft.node import server  # noqa: F401 - the classes must meet all modules that a node has


def main() -> None:
    """Try to load the configured state machines, print any error, and exit."""
    fields, is_new = json.load(sys.stdin.buffer)  # Unlike msgspec, json takes paths that are not UTF-8.
    config = msgspec.convert(fields, Config)
    code = 0
    warnings = list[str]()
    with open(os.dup(1), "w", encoding="utf-8", errors="backslashreplace") as report:
        os.dup2(2, 1)  # What a module prints is no part of the report.
        try:
            machines, _ = mount(config, warnings.append)
            if is_new:
                for name in config.machines:
                    check_for_new_cluster(name, machines[name])
            report.write("\n".join(warnings))
        except ConfigError as error:
            report.write(str(error))
            code = error.exit_code
    os._exit(code)  # A module may have started threads.


if __name__ == "__main__":
    main()
