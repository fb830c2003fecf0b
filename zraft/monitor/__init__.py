"""What a person who watches a cluster sees, as a function of its events.

`feed` delivers the events of a running cluster, and `model` makes scenes of them: the verdict, the nodes, and what
happened. ``zraft monitor`` draws the scenes on a terminal, and the gateway on a page. `logs` and `log_feed` do
the same for the entries of each node, and `drill` has the faults that both views offer.
"""
