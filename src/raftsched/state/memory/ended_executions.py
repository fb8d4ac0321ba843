"""A batch of executions that have just ended, as it is passed to the rules that react to their end."""

from collections.abc import Mapping, Sequence
from functools import cached_property

from raftsched.store import keys
from raftsched.store.earlier.columns import of_row
from raftsched.store.earlier.groups import Group, count_by_profile


class EndedExecutions:
    """Executions that ended in one command.

    Most rules need only their profiles, so each property is computed on demand.
    """

    def __init__(self, groups: Sequence[Group], *, are_skipped: bool = False) -> None:
        self.groups = groups
        # Whether they were cancelled before they started, and their occurrences are recorded as skipped. The metrics
        # then do not count them as finished.
        self.are_skipped = are_skipped

    @classmethod
    def one(cls, execution_key: bytes, execution_row: bytes, *, is_skipped: bool = False) -> "EndedExecutions":
        """Returns a batch that consists of one execution."""
        return cls([of_row(keys.unpack_id(execution_key), execution_row)], are_skipped=is_skipped)

    @cached_property
    def profile_counts(self) -> Mapping[int, int]:
        """The number of executions by profile id."""
        return count_by_profile(self.groups)

    @cached_property
    def profiles(self) -> frozenset[bytes]:
        """The 4-byte ids of the executions' profiles."""
        return frozenset(map(keys.pack_small_id, self.profile_counts))

    @cached_property
    def items(self) -> list[tuple[bytes, bytes]]:
        """The key and the row of each execution."""
        return [item for one in self.groups for item in one.items()]
