"""What operators see of a cluster: its health and its leader. `zraft.job.state` judges the job.

* `verdict` summarizes the nodes' statuses. `findings` orders the results of its rules, and `causes` finds the faults
  that only several statuses together show. `process_changes` excuses a node that starts, stops or resumes.
* `health` probes the local node, and `drift` compares the nodes' settings.
* `notices` decides when ``zraft status --watch`` reports a change, and `notice_words` writes the message.
* `leader` finds, follows and transfers the leadership, and `roles` finds the node that has a role.
"""
