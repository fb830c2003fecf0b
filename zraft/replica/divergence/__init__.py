"""Detects replicas that have diverged. `node` explains the method; `leader` collects and counts."""
