"""Which node runs the leader script. Running a script belongs in `zraft.hooks`.

A role change reaches `placement`, which decides whether this node should run the script. `lease_holder` decides whether
the node may, and sends the orders to the guard; it uses `consensus` and `lease_notices`. `status` reports both.
"""
