"""The threads and connections behind `zraft.client.watches`.

* `watcher` drives all watches of a client.
* `watch_lanes` divides them between two queries: one for those that are current, and one for those that catch up.
* `watch_arrivals` decides when new watches join a query.
* `watch_link` is the connection of one such query.
* `watch_check` detects that the cluster was replaced.
"""
