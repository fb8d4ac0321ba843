"""Builds and recognizes the error with which nearly full disks refuse work."""

from collections.abc import Sequence

from raftsched.model.errors import DisksNearlyFull

# The words of a suspension's message, by which a node recognizes that error in a failed attempt of any SDK.
SUSPENSION = "Registered jobs wait until there is space"


def make_refusal(low: Sequence[tuple[int, int]], silent: Sequence[int], *, is_suspended: bool) -> DisksNearlyFull:
    """`low` has (node, usable bytes) for each low disk, and `silent` the nodes that have not reported."""
    disks = [f"node {node} has room for {usable >> 20:,} MiB" for node, usable in low]
    disks += [f"node {node} does not respond" for node in silent]
    return DisksNearlyFull(
        f"The disks of the nodes are nearly full ({', '.join(disks)}), so new work is refused."
        f" {SUSPENSION if is_suspended else 'Registered jobs continue to run'}."
        " Delete jobs that are no longer needed, or free space on these disks.",
        nodes=",".join(str(node) for node, _ in low),
        room_bytes=",".join(str(usable) for _, usable in low),
        **({"suspended": "true"} if is_suspended else {}),
    )


def is_suspension(refusal: DisksNearlyFull) -> bool:
    """Whether accepted work waits too."""
    return "suspended" in refusal.metadata
