"""What operators see of a cluster: its health, its leader and its events.

* Health: `verdict` judges the statuses, with `votercount` and `drift`. `health` probes the local node.
* The leader script: `runs` reads its readiness, `service` judges it for the verdict, and `readywait` waits for it.
* Live events: `subscriptions` receives them, and `leader` follows the leadership. `roles` finds the
  node that has a role.
* Past events: `eventlog` reads them; `elections` and `leaderperiods` reconstruct the history.
"""
