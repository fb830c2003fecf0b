"""Imports the user's state machines, tracks their versions, and reports their mistakes."""
