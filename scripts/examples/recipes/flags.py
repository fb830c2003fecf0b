"""Feature flags in all workers:  gunicorn --workers 4 flags:app,  and then:  zraft kv put flags/beta true."""

from flask import Flask

import zraft

app = Flask(__name__)
flags = zraft.DistDict(zraft.Client(), "flags/", encoding="json", cached=True)


@app.get("/")
def index() -> str:
    """Read a flag from memory."""
    return "beta\n" if flags.get("beta") else "stable\n"
