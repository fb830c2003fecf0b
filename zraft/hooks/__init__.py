"""Scripts that a node runs when its role changes, for example the `leader` script on the leader only.

Three kinds of processes work together: the node, its guard, and one keeper per script. The node decides which script is
due. The guard runs and ends the scripts. It is no part of consensus and decides nothing: it follows the newest order of
the node, and it ends a script when the deadline of the script lease passes or the node is gone. A keeper makes sure
that no process of its script is left.

Node and guard may be killed at the same moment; the keeper then kills the script. If node, guard and keeper are all
killed at once, outside of a control group, processes of the script can be left. No program can prevent this.

This package has three jobs, and each has a package with a guide of its own:

1. `checking`: whether a script could run, before it does.
2. `deciding`: when a script runs, and what follows its end. Start here to see why two never run at once.
3. `running`: the node's side of running a script safely. `guard` has the programs of guard and keeper.

`zraft.job` says what a script *is*. Here, `programs` has its settings on this node, and the order that runs it.
`cleanup_settings` says which script undoes a run, and where.

Processes of released versions may still run when this one is installed over them, and they find files by their paths.
So `guard`, `bin`, `shellwords` and `checking.preflight` must stay where they are, as must ``guard.py`` and
``keeper.py``, for version 0.1.0.
"""
