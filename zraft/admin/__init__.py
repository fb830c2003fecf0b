"""What the operator's tools ask and tell the nodes: the commands, the monitor and the gateway.

* `observe` judges the cluster's health, and follows its leader.
* `job` stops, starts and restarts the job, and reads its history and output.
* `backup` fetches the cluster's whole state from a node.
* `verification` has the nodes compare their states.
* `key_file` creates a client key, and writes the file with which a client connects.
* `tokens` encodes join tokens, and asks a cluster to admit a new node.
* `fencing` checks a fencing token against the highest one that the store has recorded.
* `load` measures throughput and latency.
"""
