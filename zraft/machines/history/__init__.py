"""The history of leaders: who was elected in which term, how, and why that leadership ended.

`commands` has the queries and their results, and `store` the state machine.
"""
