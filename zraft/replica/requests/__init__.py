"""The requests of clients, from their arrival to their answer. What a command does belongs in `zraft.machines`.

`access` authorizes a request, and `pending` keeps it until it is answered. The other modules each serve one kind:
`members` (the membership), `successors` (why a transfer, drain or pause is refused), `job_stops` (stop and start of the
job), `assumed_stops` (the operator's word that the job is down), `backup` (the whole state), `expiry` (keep-alives of
leases), `watches` (changes of keys) and `query_watches` (changes of a query's answer).

Several modules start linearizable reads. Each read has a number, its *context*, by which the core reports it as
confirmed. Each module has its own range of contexts.
"""
