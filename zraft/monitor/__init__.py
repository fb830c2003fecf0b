"""What a person who watches a cluster sees, as a function of its events.

`feed` delivers the events of a running cluster, and `model` makes scenes of them: the verdict, the nodes, and what
happened. ``zraft monitor`` draws the scenes on a terminal, and the gateway on a page.
"""
