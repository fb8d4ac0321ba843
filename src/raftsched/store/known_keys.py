"""Remembers which keys a table has or lacks, so that the writer need not search for them again."""

from collections.abc import Sequence
from itertools import repeat

# So many written keys can be compared with a prefix in the time of one search.
_MOST_RECHECKED = 32


class KnownKeys:
    """What the writer's searches have found in one table.

    The methods take `written`, the table's keys that the write transaction has put or deleted so far. Each fact notes
    how many of those there were, and so knows the writes that may have outdated it. Invariant: the store drops this
    object whenever it empties a non-empty `written`.
    """

    __slots__ = ("_gap", "_prefixes")

    def __init__(self) -> None:
        # The two keys around the latest gap that was verified to be empty. The optional rows of a job mostly share one.
        self._gap = b"", b"", 0
        # Whether any key has the prefix.
        self._prefixes: dict[bytes, tuple[bool, int]] = {}

    def note_gap(self, around: tuple[bytes, bytes], written: Sequence[bytes]) -> None:
        self._gap = *around, len(written)

    def lacks(self, key: bytes, written: Sequence[bytes]) -> bool:
        """Whether the key's absence is verified already."""
        before, after, count = self._gap
        return before < key < after and count == len(written)

    def note_prefix(self, prefix: bytes, written: Sequence[bytes], *, is_used: bool) -> None:
        self._prefixes[prefix] = is_used, len(written)

    def has_prefix(self, prefix: bytes, written: Sequence[bytes]) -> bool | None:
        """Returns None if only a search can tell."""
        if (known := self._prefixes.get(prefix)) is None:
            return None
        is_used, count = known
        if count != len(written):
            if len(written) - count > _MOST_RECHECKED or any(map(bytes.startswith, written[count:], repeat(prefix))):
                return None
            self._prefixes[prefix] = is_used, len(written)
        return is_used
