"""Computes the thresholds of free disk space at which a node warns, or the cluster refuses or suspends work.

`node/disk_watch.py` and `node/disk_relief.py` apply them. All sizes are in bytes.

* `free` is the free space of the file system.
* `reusable` is space in the node's own files that it can use again, such as the pages of deleted rows.
* The *usable* space is what the node can count on from both; see `usable_bytes`.
* The *reserve* is the usable space that new work must not consume.
* The *floor* is the part of the reserve that accepted work must not consume either. It is left for deleting jobs.
* The *headroom* is the space above the floor.
* The *ballast* is a placeholder file that a node gives up when another program has filled its disk.
"""

# The reserve covers the log, which may grow by 256 MiB, and lets existing jobs run and be deleted.
_MIN_RESERVE_BYTES = 256 << 20
_MAX_RESERVE_BYTES = 2 << 30
# The threshold for a warning is a tenth of the disk, but at most this much; see `is_nearly_short`.
_AMPLE_BYTES = 10 << 30
# The log takes this much unless the disk is low.
_LOG_BYTES = 256 << 20
_MAX_BALLAST_BYTES = 128 << 20
# Smaller amounts are not worth releasing, because every commit frees some pages that the next commits need again.
_MIN_RELEASE_BYTES = 256 << 10


def default_reserve(total: int) -> int:
    """Returns a twentieth of the disk, within bounds, and no more than a quarter of a tiny disk."""
    return min(max(total // 20, _MIN_RESERVE_BYTES), _MAX_RESERVE_BYTES, total // 4)


def largest_state(total: int) -> int:
    """Returns the size of a state that leaves room for the log, and raises no warning.

    On a disk that is too small for that, it returns a tenth of the disk.
    """
    return max(total - 2 * default_reserve(total) - _LOG_BYTES, total // 10)


def is_too_small(total: int, budget: int) -> bool:
    """Whether a state of the budget's size would reach the disk's default reserve, even without any other file."""
    return total - default_reserve(total) < budget


def usable_bytes(free: int, reusable: int) -> int:
    """Returns the space that the node can count on: `free + reusable`, but at most four times `free`.

    The cap is needed because the log and large payloads can use little of the reusable space. Here `reusable` includes
    the ballast.
    """
    return min(free + reusable, 4 * free)


def is_short(usable: int, reserve: int, *, was_short: bool) -> bool:
    """Whether usable space is below the reserve. For hysteresis, a shortage ends only at 1.25 times the reserve."""
    return usable < (reserve + reserve // 4 if was_short else reserve)


def floor_bytes(reserve: int, total: int) -> int:
    """Returns a quarter of the reserve, and no more than a sixteenth of the disk."""
    return min(reserve // 4, total // 16)


def headroom_bytes(free: int, reusable: int, floor: int) -> int:
    """Returns the space above the floor, which may be negative. Here `reusable` excludes the ballast.

    It relies less on reusable space than `usable_bytes` does, because a mistake here stops the node.
    """
    return min(free + reusable, 2 * free) - floor


def is_critical(headroom: int, floor: int, *, was_critical: bool) -> bool:
    """Whether nothing should start, so that the headroom is left for the results of what runs. It has hysteresis."""
    return headroom < (floor + floor // 2 if was_critical else floor)


def tight_headroom_bytes(reserve: int) -> int:
    """Returns the headroom below which a migration waits: after the warning, and before new work is refused."""
    return reserve + reserve // 2


def is_nearly_short(usable: int, total: int, reserve: int) -> bool:
    """Whether usable space is low enough for a warning, which comes well before the reserve is reached.

    The threshold is a tenth of the disk, capped at _AMPLE_BYTES, or twice the reserve if that is more.
    """
    return usable < max(min(_AMPLE_BYTES, total // 10), 2 * reserve)


def bytes_to_release(free: int, reusable: int, reserve: int) -> int:
    """Returns how many bytes of reusable space the state's file should release to the file system, to raise `free`.

    The target for `free` is half of `free + reusable`, or three quarters of the reserve if that is less.
    """
    lacking = min((free + reusable) // 2, reserve * 3 // 4) - free
    return lacking if lacking >= _MIN_RELEASE_BYTES else 0


def full_ballast_bytes(reserve: int) -> int:
    return min(reserve // 4, _MAX_BALLAST_BYTES)


def ballast_size(free: int, reusable: int, reserve: int) -> int:
    """Returns the size of the ballast to create.

    The size is 0 while `free` exceeds both four times the reserve and 1 GiB, or if the disk is too full to spare the
    space.
    """
    size = full_ballast_bytes(reserve)
    can_spare = not is_short(usable_bytes(free - size, reusable + size), reserve, was_short=True)
    return size if can_spare and free <= 4 * max(reserve, _MIN_RESERVE_BYTES) else 0
