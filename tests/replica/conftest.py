"""Three replicas, a leader among them, and a session: for every test here."""

from tests.replica.virtual_fixtures import cluster, follower, holder, leader, session

__all__ = ["cluster", "follower", "holder", "leader", "session"]
