"""One rate limit for all workers:  gunicorn --workers 4 ratelimit:app."""

from flask import Flask
from flask_limiter import Limiter
from flask_limiter.util import get_remote_address

import zraft.contrib.limits  # noqa: F401 - registers zraft://

app = Flask(__name__)
limiter = Limiter(get_remote_address, app=app, storage_uri="zraft://", headers_enabled=True)


@app.get("/")
@limiter.limit("10/minute")
def index() -> str:
    """Answer ten times a minute."""
    return "hello\n"
