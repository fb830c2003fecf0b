"""Other names of commands, as people know them from other tools. The help does not list them."""

ALIASES = {
    "up": "cluster up",
    "down": "cluster down",
    "ps": "cluster status",
    "logs": "cluster logs",
    "version": "--version",
    "kv ls": "kv list",
    "kv del": "kv delete",
}


def expanded(arguments: list[str]) -> list[str]:
    """Return the words after ``zraft``, with the real command in place of an alias at their beginning."""
    for alias, command in ALIASES.items():
        words = alias.split()
        if arguments[: len(words)] == words:
            return [*command.split(), *arguments[len(words) :]]
    return arguments
