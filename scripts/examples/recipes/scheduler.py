"""APScheduler in one worker only:  gunicorn --workers 4 scheduler:app."""

import os

from apscheduler.schedulers.background import BackgroundScheduler
from flask import Flask

import zraft

app = Flask(__name__)
scheduler = BackgroundScheduler()
scheduler.add_job(lambda: print(f"report by {os.getpid()}", flush=True), "interval", seconds=1)
scheduler.start(paused=True)
job = zraft.Client().singleton("scheduler", on_start=scheduler.resume, on_stop=scheduler.pause)
