"""Tests a user's own state machine: draws calls for it, and finds the command at which nodes would differ.

The nodes of a simulated cluster share one process: its clock, the hashes of its strings, its classes and modules. Real
nodes do not. So before each simulation, a `trial` gives the same calls to *twins*: processes that differ in all of
these. If they disagree, further twins that differ in one thing each tell the cause.

Reading order
=============

1. `calls` draws commands and queries, with `values` for the annotations of their arguments, and `patterns` for strings.
2. `steps` carries out one call, and counts how calls have ended.
3. `twin` is a process that carries out calls, with the clock, random numbers and hashes that `circumstances` sets.
   `memory` shows the variables of its machine.
4. `trial` compares twins, and says what it has found.
"""
