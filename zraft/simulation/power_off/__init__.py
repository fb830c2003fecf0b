"""A cluster whose pair of hooks has a power-off hook. It goes through the same two phases as the first cluster.

1. `cluster` draws the plan, and the `setup` of the hook.
2. `hardware` has the power switches, and knows on which hosts the service is really up.
3. `host` runs the hooks on that hardware. A follower hook often fails a few times, and leaves the service up.
4. `faults` aims at the host that has the service.
5. `checker` has the invariants: one copy of the service (I36), and no needless run of the hook (I37).

A late power-off may hit a host that is back. The hook never lies, and no node has a clone, as the proof assumes.
"""
