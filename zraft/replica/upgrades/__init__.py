"""What a leader does once its members run newer code.

`feature_level` enables a new version of zraft, and by `rollout` that of a user's class. `migration` writes the state of
a changed class into the log.
"""
