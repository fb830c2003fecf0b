"""The escort: a formation of nodes that moves over a plane, with the leader at its head.

`commands` defines its commands and queries, and the arithmetic of the plane. `store` is the state machine. The rules:

* The first leader starts at [0, 0] and is the head. Every other member has a place: an offset from the head. So a move
  of the head moves all members by the same delta.
* A new leader takes the position of the head. The previous leader takes the place that the new one had.
* A member without a place gets a random one: whole units, at most 50 left or right of the head and at most 50 before or
  behind it. It is never the place of the head or of another member. The leader chooses it and proposes it as a
  scheduled command (`zraft.machines.machine`). So the random numbers are in the log, and if two leaders propose places,
  the first entry in the log wins. Until then the member's position is unknown for a moment. A node that leaves the
  membership loses its place.
* A march is replicated as its goal. The leader proposes the steps one by one, each with its number. A step is applied
  only if it is the next one of the march. So no step is applied twice when leaders change, and the next leader
  continues with the first missing step. A new march replaces the previous one. A client can still move the formation
  during a march; the march then continues to its goal from the new position.
* Every move and every step adds a row to the history, which keeps the newest 10,000.

The state machine, the log and the snapshot store positions as whole thousandths of a unit. Sums of integers are the
same on every node in any order, and 0.1 stays exactly 0.1.
"""
