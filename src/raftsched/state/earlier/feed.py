"""Writes the change feed, the log of events that clients can watch, as cluster levels 1 and 2 do.

The feed has one row per log entry. A row consists of *sections*, each with the events of one type. An event's *source*
is the namespace, queue and handler that it belongs to.
"""

from collections.abc import Iterable, Sequence

from raftsched.state.memory.feed import Change, Feed, MixedChange
from raftsched.store.earlier import groups
from raftsched.store.earlier.groups import Group
from raftsched.store.records.feed_rows import Source


class FeedOfLevel2(Feed):
    """Writes a separate section for each source. Only from level 3 on can one section mix several sources."""

    def executions(self, changed: Sequence[Group], event_type: int = 0) -> None:
        found: dict[Source, dict[int, list[Change]]] = {}
        common = (
            {traits.source for traits in self._catalog.traits(groups.count_by_profile(changed))}
            if changed[1:]
            else set()
        )
        for one in changed:
            each = self._catalog.traits_of(groups.profile_ids(one.heads)) if len(common) != 1 else []
            its_type, (source, *others) = event_type or one.status, {traits.source for traits in set(each)} or common
            whole = Change(its_type, source, executions=[(one, range(one.count))], job_columns=[one.jobs])
            for part in MixedChange(its_type, one, each).by_source() if others else [whole]:
                found.setdefault(part.source, {}).setdefault(its_type, []).append(part)
        for source, by_type in found.items():
            for its_type, parts in by_type.items():
                change = self._change(its_type, source)
                for part in parts:
                    change.executions += part.executions
                    change.job_columns += part.job_columns


class FeedOfLevel1(Feed):
    """Records nothing, because level 1 has no change feed."""

    def executions(self, changed: Sequence[Group], event_type: int = 0) -> None:
        pass

    def job(self, event_type: int, job_key: bytes, job_row: bytes, skip_reason: int = 0) -> None:
        pass

    def jobs(self, event_type: int, job_keys: Sequence[bytes], job_rows: Iterable[bytes]) -> None:
        pass
