"""zraft for frameworks. Each module needs the package of its name, which zraft does not install."""

import importlib
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from zraft.contrib.apscheduler import run_as_singleton as run_as_singleton
    from zraft.contrib.celery import Scheduler as Scheduler
    from zraft.contrib.limits import ZraftStorage as ZraftStorage

_HOMES = {"run_as_singleton": "apscheduler", "Scheduler": "celery", "ZraftStorage": "limits"}


def __getattr__(name: str) -> Any:
    """Import a name when it is first used, so that only its own framework must be installed."""
    if name not in _HOMES:
        raise AttributeError(f"module 'zraft.contrib' has no attribute {name!r}")
    return getattr(importlib.import_module(f"zraft.contrib.{_HOMES[name]}"), name)
