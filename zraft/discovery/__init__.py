"""Nodes that are found by a name: who answers at its addresses, and how empty nodes found a cluster."""
