"""The threads and connections behind `zraft.client.watches`.

`watcher` drives all watches of a client, with a `watch_link` for each of the `watch_lanes`. `watch_check` detects that
the cluster was replaced.
"""
