"""Writes a state machine's snapshot to a file, as a follower would receive it."""

from pathlib import Path

from raftsched.state.machine import Machine


def write_snapshot(machine: Machine, path: Path) -> tuple[int, int]:
    """Returns the snapshot's index and term."""
    with machine.open_snapshot() as image:
        image.write_to(path)
        return image.index, image.term
