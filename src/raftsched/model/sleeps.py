"""Recognizes a sleep, which is a wait for a reserved signal that nobody can send (J13 in docs/journal-protocol.md)."""

from collections.abc import Sequence

# The pause between two tries of a step adds "/" and the step's name.
SIGNAL = "raftsched.sleep"


def is_reserved(signal: str) -> bool:
    return signal.partition("/")[0] == SIGNAL


def is_sleep(signals: Sequence[str]) -> bool:
    """Whether a wait for these signals is a sleep."""
    return len(signals) == 1 and is_reserved(signals[0])


def is_pause(signals: Sequence[str]) -> bool:
    """Whether a wait for these signals is the pause before a step's next try."""
    return is_sleep(signals) and bool(paused_step(signals))


def paused_step(signals: Sequence[str]) -> str:
    """Returns the name of the step whose next try follows this sleep; empty for the handler's own sleep."""
    return signals[0].partition("/")[2]
