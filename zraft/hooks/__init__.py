"""Scripts that a node runs when its role changes, for example the `leader` script on the leader only.

Three kinds of processes work together: the node, its guard, and one keeper per script. The node decides which script is
due. The guard runs and ends the scripts. It is no part of consensus and decides nothing: it follows the newest order of
the node, and it ends a script when the deadline of the script lease passes or the node is gone. A keeper makes sure
that no process of its script is left.

Node and guard may be killed at the same moment; the keeper then kills the script. If node, guard and keeper are all
killed at once, outside of a control group, processes of the script can be left. No program can prevent this.

Read in this order:

1. `handover`: why two `leader` scripts never run at once. `lifecycle`: the states of that script. `restartpolicy`:
   what follows its exit. `scheduler`: which script is due.
   `lastrun`, `runhistory`, `probation`, `following` and `leftovers` judge what scripts have done.
2. `programs`: the configured scripts, their checks (with `permissions` and `bundled`), and the orders that run them.
   `shellcheck`, with `shellwords`, checks the scripts that are command lines. `processsearch` warns of a
   check that would find zraft itself. `echo` passes output to a supervisor.
3. `guardprocess`: the node's handle of its guard.
4. `previousruns`: what earlier processes of the node have left.
5. `healthcheck`: the script that decides whether the node is fit to lead.
6. `guard`: the package with the programs of guard and keeper.
7. `runner`: runs the ``-- CMD`` of the command line, under a smaller guard.

`guard.py` and `keeper.py` beside the package `guard` are small programs for processes of version 0.1.0.
"""
