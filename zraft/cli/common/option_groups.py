"""The headings under which the help lists the options of ``cluster up`` and ``job set``."""

from typing import Any

_JOB = {
    "Job and hooks": (
        "--leader-script",
        "--follower-script",
        "--leader-mode",
        "--on-success",
        "--on-follower-failure",
        "--script-env-file",
        "--cwd",
        "--floating-ip",
    ),
    "Health checks": ("--check", "--leader-check", "--check-timeout", "--start-period"),
    "Job shutdown": ("--stop-signal", "--signal-to", "--grace", "--stop-grace", "--follower-timeout"),
    "Lost hosts": ("--power-off-script", "--on-power-off-failure"),
}
_GROUPS = {
    "cluster up": {
        "Cluster": (
            "--nodes",
            "--dir",
            "--config",
            "--fresh",
            "--yes",
            "--http",
            "--http-account",
            "--machine",
            "--env-file",
        ),
        "Startup and output": ("--detach", "--wait", "--timeout", "--logs", "--quiet"),
        **_JOB,
    },
    "job set": {**_JOB, "Rollout": ("--dry-run", "--wait", "--timeout", "--watch", "--force")},
}


def grouped(command: str, options: list[Any]) -> dict[str, list[Any]]:
    """Return the options of a command, such as ``job set``, by heading. Those of no group come last."""
    if command not in _GROUPS:
        return {"Options": options}
    groups = {}
    for heading, names in _GROUPS[command].items():
        groups[heading] = [each for name in names for each in options if name in each.opts]
    listed = [each for group in groups.values() for each in group]
    groups["Other options"] = [each for each in options if each not in listed]
    return groups
