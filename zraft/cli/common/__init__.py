"""Code that several commands share: options, the choice of a cluster, checks and output.

No command imports another command, so whatever two of them need belongs here. Nothing here imports a command.
"""
