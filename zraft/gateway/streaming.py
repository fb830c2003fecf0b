"""The headers that all streamed answers need."""

STREAM_HEADERS = {"Cache-Control": "no-store", "X-Accel-Buffering": "no"}
"""The headers of a streamed answer.

Without the second, an nginx that compresses holds the pieces back until its buffer is full.
"""
