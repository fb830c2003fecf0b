"""The client side of operators' commands: backups, key files, join tokens, verification, load tests and fencing."""
