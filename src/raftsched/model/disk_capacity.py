"""How much room a node's disk has to have for the cluster to take new work, and what counts as room."""

# The reserve is for the log, which may grow by 256 MiB, and lets registered jobs run and be deleted.
_MIN_RESERVE_BYTES = 256 << 20
_MAX_RESERVE_BYTES = 2 << 30
# A node should have a tenth of its disk free, or this much of a large disk.
_AMPLE_BYTES = 10 << 30
_MAX_BALLAST_BYTES = 128 << 20
# Every commit frees some pages that the next ones need again.
_MIN_RELEASE_BYTES = 256 << 10


def default_reserve(total: int) -> int:
    """A twentieth of the disk, within bounds, and no more than a quarter of a tiny disk."""
    return min(max(total // 20, _MIN_RESERVE_BYTES), _MAX_RESERVE_BYTES, total // 4)


def usable_bytes(free: int, reusable: int) -> int:
    """`free` is on the disk, `reusable` in the node's own files: the space of deleted rows, and the ballast.

    The log and large payloads can use little of that, so a quarter of the room at least has to be on the disk.
    """
    return min(free + reusable, 4 * free)


def is_short(usable_bytes: int, reserve: int, *, was_short: bool) -> bool:
    """Whether the reserve is touched. It takes a quarter more for that to be over, or it would change every moment."""
    return usable_bytes < (reserve + reserve // 4 if was_short else reserve)


def is_nearly_short(usable_bytes: int, total: int, reserve: int) -> bool:
    """Whether it is time to tell somebody, long before the reserve is touched."""
    return usable_bytes < max(min(_AMPLE_BYTES, total // 10), 2 * reserve)


def bytes_to_release(free: int, reusable: int, reserve: int) -> int:
    """The bytes that the state's file should give back, so that the disk has half of the room or most of a reserve."""
    lacking = min((free + reusable) // 2, reserve * 3 // 4) - free
    return lacking if lacking >= _MIN_RELEASE_BYTES else 0


def ballast_size(free: int, reusable: int, reserve: int) -> int:
    """The size of the ballast for a node that has none; 0 while the disk is far from full or cannot spare it."""
    size = min(reserve // 4, _MAX_BALLAST_BYTES)
    can_spare = not is_short(usable_bytes(free - size, reusable + size), reserve, was_short=True)
    return size if can_spare and free <= 4 * max(reserve, _MIN_RESERVE_BYTES) else 0
