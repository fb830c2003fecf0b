"""The configuration: a YAML file, environment variables and flags become one frozen `Config`.

Precedence: command-line flag, environment variable, file, default. The option ``section.key`` has the variable
``ZRAFT_SECTION_KEY``. Relative paths in the file are relative to its directory; in a variable or a flag they are
relative to the current directory. `load` reports all mistakes at once, each with its line and key.

Read the modules in this order:

* `schema`: every option with its default.
* `loading`: reads all sources in order.
* `in_memory`: the same for a configuration that a program has made.
* `yaml_reader`: reads YAML and keeps line numbers.
* `environment`: reads environment variables.
* `env_file`: the syntax of files with variables.
* `settings`: merges the sources and checks each value.
* `typos`: which unknown options a command may ignore.
* `up_options`: the flags and defaults that ``zraft cluster up`` passes to its nodes.
* `endpoints`: checks endpoints and makes paths absolute.
* `places`: where commands find the configuration by default.
* `project_paths`: where relative paths start, and how paths are saved.
* `project_record`: how a run directory that was moved finds its project again.
* `socket_place`: moves sockets out of a directory that cannot hold them.
* `validation`: checks values against each other.
* `effective`: each setting with its origin, as a node reports it.
* `edit`: changes single values in a file, and keeps its comments.
* `node_list`: adds nodes to a configuration file and removes them.
* `machine_list`: reads ``--machine``, and adds state machines to a configuration file.
* `job`: the job as a type, and its edits.
* `members`: the members that a node has recorded, where the configuration lists only that node.
* `accounts`: the accounts that a gateway trusts.
* `plain_text`: the rule that tcp needs a secret.
* `secret`: the secret file, and the keys that a configuration gives to a process.
* `client_file`: gives the file of a client other keys of its cluster.
"""

from zraft.config.environment import HOOK_VARIABLES, OTHER_VARIABLES, VARIABLES, read_env_file
from zraft.config.loading import apply_container_port, apply_join, apply_priority, listening, load
from zraft.config.schema import (
    Cluster,
    Comparison,
    Config,
    Discovery,
    Election,
    Events,
    Gateway,
    Heartbeat,
    HookCheck,
    HookProgram,
    Hooks,
    Limits,
    Log,
    Membership,
    Modules,
    Monitor,
    Node,
    Security,
    Sessions,
    Storage,
    Supervisor,
)

__all__ = [
    "HOOK_VARIABLES",
    "OTHER_VARIABLES",
    "VARIABLES",
    "Cluster",
    "Comparison",
    "Config",
    "Discovery",
    "Election",
    "Events",
    "Gateway",
    "Heartbeat",
    "HookCheck",
    "HookProgram",
    "Hooks",
    "Limits",
    "Log",
    "Membership",
    "Modules",
    "Monitor",
    "Node",
    "Security",
    "Sessions",
    "Storage",
    "Supervisor",
    "apply_container_port",
    "apply_join",
    "apply_priority",
    "listening",
    "load",
    "read_env_file",
]
