"""Writes the change feed, the log of events that clients can watch, as cluster levels 1 to 5 do.

The feed has one row per log entry. A row consists of *sections*, each with the events of one type. An event's *source*
is the namespace, queue and handler that it belongs to.
"""

from collections.abc import Iterable, Sequence

from raftsched.state.memory import feed
from raftsched.state.memory.feed import Feed
from raftsched.state.memory.profiles import Profile
from raftsched.store.earlier.groups import Group, as_batch, profile_ids
from raftsched.store.records.feed_rows import Source


class FeedOfLevel5(Feed):
    """Stores its head with each row, and drops no more rows than it must."""

    def _after_append(self) -> None:
        self._shrink_to(feed.KEEP_BYTES)


class FeedOfLevel3(FeedOfLevel5):
    """Writes a mixed section for each group that has several sources, and merges the other groups by source."""

    has_mixed_sections = True

    def groups(self, changed: Sequence[Group]) -> None:
        """Records the change of each execution into its current status."""
        found: dict[Source, dict[int, list[tuple[bytes, bytes]]]] = {}
        for one in changed:
            sources = [traits.source for traits in self._catalog.traits_of(profile_ids(one.heads))]
            if len(set(sources)) == 1:
                found.setdefault(sources[0], {}).setdefault(one.status, []).extend(one.items())
            elif self.has_mixed_sections:
                self.executions(one.status, as_batch([one]))
            else:
                for source, item in zip(sources, one.items(), strict=True):
                    found.setdefault(source, {}).setdefault(one.status, []).append(item)
        for source, by_type in found.items():
            for event_type, items in by_type.items():
                change = self._change(event_type, source)
                change.execution_keys += [execution_key for execution_key, _ in items]
                change.execution_rows += [execution_row for _, execution_row in items]


class FeedOfLevel2(FeedOfLevel3):
    """Writes a separate section for each source."""

    has_mixed_sections = False


class FeedOfLevel1(FeedOfLevel3):
    """Records nothing, because level 1 has no change feed."""

    def groups(self, changed: Sequence[Group]) -> None:
        pass

    def execution(self, event_type: int, execution_key: bytes, execution_row: bytes) -> None:
        pass

    def job(self, event_type: int, packed_job: bytes, job_row: bytes, skip_reason: int = 0) -> None:
        pass

    def jobs(self, event_type: int, packed_jobs: Sequence[bytes], settings: Iterable[Profile]) -> None:
        pass
