"""What a person who watches a cluster sees, as a function of its events.

A *feed* delivers events, and the model makes a *scene* of them: all that there is to show at one moment. There are two
*views*: ``zraft monitor`` draws the scenes on a terminal, and the gateway draws them on its live page.

* `feed` delivers the events of a running cluster, and `log_feed` the log entries of its nodes. `feed_events` has the
  events that the monitor makes itself. `cluster_file` notices that the cluster has been replaced.
* `model` makes the scenes. It uses `cluster_view` (which nodes are up, and which one leads), `node_row` (the row of one
  node), `timeline` (what happened), `logs` (the logs side by side) and `tails` (the newest lines of output).
* `unrecorded` completes a replay in which the events of some nodes are missing.
* `chronicle` turns the timeline into lines that are printed once. `election_words` describes elections.
* `drill` has the fault injections that both views offer.
"""
