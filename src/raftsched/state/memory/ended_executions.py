"""Executions that end together, as they were written: by their profiles, or one by one."""

from collections.abc import Mapping, Sequence
from functools import cached_property

from raftsched.store import keys
from raftsched.store.executions.columns import of_row
from raftsched.store.executions.groups import Group, count_by_profile


class EndedExecutions:
    """Executions that ended together. Most followers need only `profiles`, so `items` is built on demand."""

    def __init__(self, groups: Sequence[Group], *, are_skipped: bool = False) -> None:
        self.groups = groups
        # Their occurrences are recorded as skipped.
        self.are_skipped = are_skipped

    @classmethod
    def one(cls, execution_key: bytes, execution_row: bytes, *, is_skipped: bool = False) -> "EndedExecutions":
        """By its key and row."""
        return cls([of_row(keys.unpack_id(execution_key), execution_row)], are_skipped=is_skipped)

    @cached_property
    def count_by_profile(self) -> Mapping[int, int]:
        """The number of executions by the id of their profile."""
        return count_by_profile(self.groups)

    @cached_property
    def profiles(self) -> frozenset[bytes]:
        """The keys of the profiles that they have."""
        return frozenset(map(keys.pack_small_id, self.profile_counts))

    @cached_property
    def items(self) -> list[tuple[bytes, bytes]]:
        """Key and row of each."""
        return [item for one in self.groups for item in one.items()]
