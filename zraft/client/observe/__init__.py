"""What operators see of a cluster: its health, its leader and its events. `zraft.job.state` judges the job.

* Health: `verdict` judges the statuses, with `findings`. `health` probes the local node, and `drift` compares the
  nodes' settings.
* Live events: `subscriptions` receives them, and `leader` follows the leadership. `roles` finds the
  node that has a role.
* Past events: `eventlog` reads them; `elections` and `leaderperiods` reconstruct the history, and `endings` has the
  reasons why a leadership ends.
"""
