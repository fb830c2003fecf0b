"""What a leader does once its members run newer code.

`feature_level` enables a new version of zraft or of a user's class. `rollout` compares the members' classes for that.
`migration` writes the state of a changed class into the log.
"""
