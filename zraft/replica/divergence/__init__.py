"""Detects replicas whose states have diverged.

`node` explains the method, and is each node's part in it. `checksums` keeps the checksums of a node's answers. `leader`
collects the reports of all nodes, and finds the majority. `verifier` connects both parts with messages and requests.
`consequences` restricts a node that has diverged. `replay_check` compares a node with itself, across a restart.
"""
