"""Checks a script before it runs, so that a mistake shows at once and not at a failover. Nothing here runs a script.

At a start:

1. `startcheck`: whether each script can be run. `permissions`: whether other users could replace it.
2. `shellcheck`: the same for scripts that are command lines. `addresscheck`: the hooks for floating IPs.
3. `processsearch` warns of a health check that would find zraft itself, and `jobshell` of variables that the job lacks.
4. `summary` says what will run, and `hostloss` how long it pauses after the loss of its host.
   `hostlossline` has the words for that.

While the node runs, `preflight` repeats what is certain: whether this host could start the job now.
"""
