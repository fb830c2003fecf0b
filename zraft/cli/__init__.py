"""The ``zraft`` command: parses arguments and prints results.

Each command has a module of its own. It is imported only when the command is used, so that a node starts fast.
What several commands need lies in `common`.
"""
