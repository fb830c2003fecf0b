"""Runs a service of systemd, Docker or supervisord as the job: ``--managed MANAGER:NAME``.

The program ``zraft-managed`` stands in for the service. To the guard and to the proof, it is an ordinary job with a
follower hook that blocks. That hook only kills, so its timeout is short, and so is the wait for a lost host.

* `command_line` has what a configuration says, and the command lines that this stands for.
* `script` is the program: the job, its follower hook, and the check before saving.
* `service` is the interface to a manager. `systemd`, `docker` and `supervisord` implement it.
* `unix_http` reaches the sockets of the last two. `process_group` keeps track of the processes that supervisord loses.

The program runs without site-packages, so this package uses only the standard library and `zraft.system.procfs`.
"""
