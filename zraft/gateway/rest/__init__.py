"""The REST API for programs.

* `kv` reads and writes keys, and `preconditions` implements its conditional requests.
* `raft` reports the status of the gateway's node.
* `catalog` serves the catalog demo. `catalog_models` has its requests and records, and `topic_names` encodes names that
  the catalog would not accept.
* `escort` serves the escort demo, with its views of nodes, elections and logs.
* `parameters` refuses unknown parameters, and numbers that are out of range.
"""
