"""What operators see of a cluster: its health, its leader and its events.

* Health: `verdict` judges the statuses, with `votercount` and `findings`. `health` probes the local node.
  `drift` compares the nodes' settings, and `jobdrift` their jobs.
* The job: `jobstate` has its one state, made of `runs` and `standbys`. `jobwords` explains that state, and `readywait`
  waits for it.
* Live events: `subscriptions` receives them, and `leader` follows the leadership. `roles` finds the
  node that has a role.
* Past events: `eventlog` reads them; `elections` and `leaderperiods` reconstruct the history.
  `jobhistory` finds the runs of the job, and `endings` has the reasons why they end.
"""
