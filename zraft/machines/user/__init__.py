"""Imports the user's state machines, tracks their versions, and reports their mistakes.

* `import_path`: where their modules are looked for.
* `load_check`: the mistakes that are found when a machine is loaded.
* `versions`: which version and schema of each machine the cluster has enabled.
* `chunks`: takes and restores their snapshots.
* `call_timer`: the interface by which a node times their calls.
* `tracebacks`: finds the file and line of an error in the user's code.
"""
