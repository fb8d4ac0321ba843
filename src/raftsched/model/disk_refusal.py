"""Builds and recognizes the error with which nearly full disks refuse work."""

from collections.abc import Sequence

from raftsched.model.errors import DisksNearlyFull

# The start of the message, by which a node recognizes the error in a failed attempt of any SDK.
OPENING = "The disks of the nodes are nearly full"


def make_refusal(low: Sequence[tuple[int, int]], silent: Sequence[int], *, is_suspended: bool) -> DisksNearlyFull:
    """`low` has (node, usable bytes) for each low disk, and `silent` the nodes that have not reported."""
    disks = [f"node {node} has room for {usable >> 20:,} MiB" for node, usable in low]
    disks += [f"node {node} does not respond" for node in silent]
    return DisksNearlyFull(
        f"{OPENING} ({', '.join(disks)}), so new work is refused. Registered jobs"
        f" {'wait until there is space' if is_suspended else 'continue to run'}."
        " Delete jobs that are no longer needed, or free space on these disks.",
        nodes=",".join(str(node) for node, _ in low),
        room_bytes=",".join(str(usable) for _, usable in low),
        **({"suspended": "true"} if is_suspended else {}),
    )


def is_suspension(refusal: DisksNearlyFull) -> bool:
    """Whether accepted work waits too."""
    return "suspended" in refusal.metadata
