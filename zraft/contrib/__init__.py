"""Adapters for frameworks. Each needs the package of its name, which zraft does not install.

* `apscheduler` runs an APScheduler in one process at a time. `job_stores` decides which runs may start, `due_jobs`
  hands them to the executors, and `job_runs` records them in the cluster.
* `celery` is a scheduler for Celery beat with warm standbys.
* `limits` is a storage for rate limits.

They share two modules: `rounds` decides when a failing scheduler hands over, and `key_names` turns names into keys.
"""

import importlib
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from zraft.contrib.apscheduler import run_as_singleton as run_as_singleton
    from zraft.contrib.celery import Scheduler as Scheduler
    from zraft.contrib.limits import ZraftStorage as ZraftStorage

_HOMES = {"run_as_singleton": "apscheduler", "Scheduler": "celery", "ZraftStorage": "limits"}
"""The module that defines each public name."""


def __getattr__(name: str) -> Any:
    """Import a name when it is first used, so that only its own framework must be installed."""
    if name not in _HOMES:
        raise AttributeError(f"module 'zraft.contrib' has no attribute {name!r}")
    return getattr(importlib.import_module(f"zraft.contrib.{_HOMES[name]}"), name)
