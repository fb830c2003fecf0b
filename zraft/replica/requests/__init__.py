"""The requests of clients, from their arrival to their answer. What a command does belongs in `zraft.machines`.

`access` authorizes a request, and `pending` keeps it until it is answered. `members`, `successors`, `backup`, `expiry`,
`watches` and `query_watches` each serve one kind.
"""
