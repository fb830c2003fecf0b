"""APScheduler in one worker only:  gunicorn --workers 4 scheduler:app."""

import os

from apscheduler.schedulers.background import BackgroundScheduler
from flask import Flask

import zraft
from zraft.contrib.apscheduler import run_as_singleton

app = Flask(__name__)
scheduler = BackgroundScheduler()
scheduler.add_job(lambda: print(f"report by {os.getpid()}", flush=True), "interval", seconds=1)
job = run_as_singleton(zraft.Client(), "scheduler", scheduler)  # in place of scheduler.start()
