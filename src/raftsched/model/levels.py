"""Levels: the replicated integer that says which behaviour and which stored formats a cluster uses.

Replicas of two releases stay equal because both follow the level in the state, not their own release. A change to
replicated behaviour, the log, stored rows or messages between nodes takes effect only from its level on.
"""

from dataclasses import dataclass, replace

from raftsched.model.errors import NodeTooOld

LEVEL_1 = 1
LEVEL_2 = 2
LEVEL_3 = 3
LEVEL_4 = 4

# The first release that runs each level.
RELEASE_OF_LEVEL = {LEVEL_1: "0.1.0", LEVEL_2: "0.2.0", LEVEL_3: "0.3.0", LEVEL_4: "0.4.0"}

# The levels that this release runs.
LOWEST = LEVEL_1
HIGHEST = LEVEL_4


def require(needed: int, current: int, *, field: str) -> None:
    """Raises NodeTooOld for a request field that needs a level above the cluster's."""
    if current < needed:
        release = RELEASE_OF_LEVEL[needed]
        message = f"needs level {needed}: raftsched {release} or later on every node, and no hold on the upgrade"
        raise NodeTooOld(message, field=field, release=release)


@dataclass(frozen=True, slots=True)
class Release:
    """The program that a node runs: its name for people, and the levels that it can run."""

    name: str
    lowest: int = LOWEST
    highest: int = HIGHEST
    # The node's settings keep the level where it is.
    pins_level: bool = False

    def at_level(self, level: int) -> "Release":
        """The levels left to a node whose state has this level, since the level never falls."""
        return replace(self, lowest=max(self.lowest, level))

    def is_compatible_with(self, other: "Release") -> bool:
        """Whether both can run some level. Only then do two nodes talk."""
        return self.lowest <= other.highest and other.lowest <= self.highest

    def __str__(self) -> str:
        span = f"level {self.lowest}" if self.lowest == self.highest else f"levels {self.lowest} to {self.highest}"
        return f"{self.name} ({span})"
