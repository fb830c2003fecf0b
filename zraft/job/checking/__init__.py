"""Checks a script before it runs, so that a mistake shows at once and not at a failover. Nothing here runs a script.

A *script* is a hook, or the health check.

1. `start_check`: whether each script can be run. `permissions`: whether other users could replace it.
2. `shell_check`: the same for scripts that are command lines. `address_check`: the hooks for floating IPs.
3. `process_search` warns of a health check that would find zraft itself, and `job_shell` of variables that the job
   lacks.
4. `summary` says what will run.

`zraft.hooks.checking` has the checks that need the guard or the lease.
"""
