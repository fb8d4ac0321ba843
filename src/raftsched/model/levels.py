"""Levels: the replicated integer that says which behaviour and which stored formats a cluster uses.

Replicas of two releases stay equal because both follow the level in the state, not their own release. A change to
replicated behaviour, the log, stored rows or messages between nodes takes effect only from its level on.
"""

LEVEL_1 = 1
LEVEL_2 = 2

# The first release that runs each level.
RELEASE_OF_LEVEL = {LEVEL_1: "0.1.0", LEVEL_2: "0.2.0"}

# The levels that this release runs.
LOWEST = LEVEL_1
HIGHEST = LEVEL_2
