"""The threads and connections behind `zraft.client.watches`.

`watcher` drives all watches of a client, with a `watchlink` for each of the `watchlanes`. `watchcheck` detects that the
cluster was replaced.
"""
