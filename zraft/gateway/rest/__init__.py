"""The REST API for programs: keys, catalog, escort and the state of Raft."""
