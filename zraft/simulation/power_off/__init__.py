"""A simulated cluster with a power-off hook. It has a safety phase and a liveness phase, like the main cluster.

Its job is a service that the leader hook starts and the follower hook stops.

1. `cluster` draws the plan, and the `setup` of the power-off hook.
2. `hardware` has the power switches, and knows on which hosts the service is really up.
3. `host` runs the hooks on that hardware. A follower hook often fails a few times, and leaves the service up.
4. `faults` aims at the host that has the service.
5. `checker` has the invariants: one copy of the service (I36), and no needless run of the power-off hook (I37).

A late power-off may hit a host that has come back. As the safety argument assumes, the hook reports success only if the
host was turned off, and no node has a clone.
"""
