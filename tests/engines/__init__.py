"""The files for Compose, systemd and Kubernetes under the real programs. Only `scripts/soak` runs these."""
