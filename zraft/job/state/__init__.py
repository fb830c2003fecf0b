"""What the job does, judged from the statuses of the nodes. No I/O.

`jobstate` has the one state, made of `runs`, `standbys` and `addresses`. `jobwords` and `stop_words` explain it.
`command_words` names the job.
"""
