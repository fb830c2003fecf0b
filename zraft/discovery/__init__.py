"""DNS discovery: finds the nodes at the addresses of a name, and bootstraps a cluster from empty nodes."""
