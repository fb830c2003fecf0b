"""Celery beat with a standby. On two hosts:  celery -A tasks beat -S zraft.contrib.celery:Scheduler."""

import os

from celery import Celery

app = Celery("tasks", broker=os.environ.get("BROKER", "memory://"))
app.conf.beat_schedule = {"report": {"task": "tasks.report", "schedule": 2}}


@app.task
def report() -> None:
    """Stand in for the work."""
    print("report")
