"""Adapters for frameworks. Each needs the package of its name, which zraft does not install.

* `apscheduler` runs an APScheduler in one process at a time. `job_stores` decides which runs may start, `due_jobs`
  hands them to the executors, and `job_runs` records them in the cluster.
* `celery` is a scheduler for Celery beat with warm standbys.
* `limits` is a storage for rate limits.

They share two modules: `rounds` decides when a failing scheduler hands over, and `key_names` turns names into keys.
"""

lazy from zraft.contrib.apscheduler import run_as_singleton as run_as_singleton
lazy from zraft.contrib.celery import Scheduler as Scheduler
lazy from zraft.contrib.limits import ZraftStorage as ZraftStorage

__all__: list[str] = []  # ``import *`` would need all the frameworks.
