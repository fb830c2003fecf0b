"""What the job does, judged from the statuses and events of the nodes. No I/O.

These modules find the facts:

* `job_state`: the one state from which every display starts.
* `runs`: the newest run on each node.
* `own_runs`: the record of each run that its node keeps.
* `standbys`: which nodes could take over.
* `addresses`: where the floating IPs are.

These put them into words:

* `job_words`: the job's fault, with advice.
* `stop_words`: a stop by an operator.
* `finishing`: a planned stop, during which the job finishes its work.
* `holder_words`: the wait for the job's last node.
* `command_words`: the job's command.
* `cause_words`: the job's fault in a few words, for the monitor and for metrics.
* `sentences`: joins clauses, statements and names.
"""
