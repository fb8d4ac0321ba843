"""Scans the executions that match a filter: those of all jobs, those of one job, or the dead letters.

A job's executions form a linked list from newest to oldest, and a "link" below is the id of one of them. A scan across
jobs uses the execution index, which has bitmaps of ids by state, to skip executions that cannot match.
"""

import heapq
from collections import Counter
from collections.abc import Iterator
from itertools import islice
from operator import attrgetter, itemgetter

import numpy as np

from raftsched.model.errors import StoreCorrupt
from raftsched.state.queries.search.matchers import LOOKUP_COST, ExecutionMatcher
from raftsched.state.queries.search.progress import PROGRESS_COST, Progress
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints, Records
from raftsched.store.cursors import end_keys, rows_beyond
from raftsched.store.environment import View
from raftsched.store.executions import index as execution_index
from raftsched.store.executions.table import ExecutionReader, beyond_gap
from raftsched.store.jobs import job_table
from raftsched.v1.execution_pb2 import ExecutionFilter

# The number of consecutive ids that are read at once. It must divide 1,024, the number of ids in one bitmap of the
# execution index, so that no read spans two bitmaps.
_WINDOW = 128
_WINDOW_COST = 15
# A read has a high fixed cost, but the caller may stop the scan at any row, and the rest of a window is then read in
# vain. So a scan that uses no bitmaps reads these many ids after a window without a match, and without a candidate.
_WIDE_WINDOW, _WIDEST_WINDOW = 384, 2_048
# The most links of a job's history that are followed to find where a scan starts.
_LINKS_TRIED = 100
_NO_IDS = arrays.ints(())
# The layout of `keys.dead_letter`.
_DEAD_LETTER = np.dtype([("namespace", ">u4"), ("dead_ms", ">i8"), ("execution", ">i8")])


def newest_first(
    view: View, wanted: ExecutionFilter, newest_id: int, *, only_failed: bool = False, only_waiting: bool = False
) -> Iterator[Progress[int]]:
    """Scans matching executions from `newest_id` down. That execution need not exist.

    With `only_failed`, the scan may omit executions that have never failed.
    """
    matcher = ExecutionMatcher(view, wanted, needs_error=only_failed, only_waiting=only_waiting)
    links = {job: _link_until(view, job, newest_id) for job in matcher.jobs or ()}
    if not links or None in links.values():
        return _Search(view, matcher).scan(newest_id)
    scans = [_scan_history(view, matcher, job, link) for job, link in links.items() if link]
    return heapq.merge(*scans, key=attrgetter("position"), reverse=True)


def by_index(view: View, wanted: ExecutionFilter, newest_id: int) -> Iterator[Progress[int]]:
    """Like `newest_first`, but uses the execution index even if the filter names a job, and so skips its successes."""
    return _Search(view, ExecutionMatcher(view, wanted)).scan(newest_id)


def of_job(view: View, wanted: ExecutionFilter, link: int, *, only_waiting: bool = False) -> Iterator[Progress[int]]:
    """Scans the history of the filter's job, from its execution `link` back."""
    return _scan_history(view, ExecutionMatcher(view, wanted, only_waiting=only_waiting), wanted.job_id, link)


def _scan_history(view: View, matcher: ExecutionMatcher, job: int, link: int) -> Iterator[Progress[int]]:
    for execution, execution_row, previous in chain(view, job, link):
        matcher.cost += LOOKUP_COST
        if execution_row is not None and matcher.matches(execution, execution_row):
            yield Progress(execution, matcher.take_cost(), (execution, execution_row))
        elif matcher.cost >= PROGRESS_COST:
            yield Progress(previous, matcher.take_cost())


def chain(view: View, job: int, link: int) -> Iterator[tuple[int, bytes | None, int]]:
    """Yields a job's executions from `link` back, as (id, row or None if removed, id of the previous execution)."""
    reader, packed_job = ExecutionReader(view), keys.pack_id(job)
    while link:
        execution_row = reader.get(keys.pack_id(link))
        if execution_row is None:
            previous = keys.unpack_id(beyond_gap(view, packed_job, keys.pack_id(link)))
        elif execution_row[rows.EXECUTION_JOB] == packed_job:
            previous = rows.number_at(execution_row, rows.EXECUTION_PREVIOUS)
        else:
            return
        yield link, execution_row, previous
        link = previous


def dead_letters(
    view: View, wanted: ExecutionFilter, after: tuple[int, int], *, backwards: bool = False
) -> Iterator[Progress[tuple[int, int]]]:
    """Scans a namespace's unresolved dead letters in order of failure time, starting past the (time, id) in `after`."""
    namespace_key = view.get(view.tables.interned, keys.interned(keys.NAMESPACE, wanted.namespace))
    if namespace_key is None:
        return
    matcher, reader = ExecutionMatcher(view, wanted), ExecutionReader(view)
    namespace = keys.unpack_small_id(namespace_key)
    after = min(after, (matcher.until_ms, 0)) if backwards else max(after, (matcher.since_ms, 0))
    start = keys.dead_letter(namespace, *after)
    index_rows = rows_beyond(view.cursor(view.tables.dead_letters), start, backwards=backwards)
    for entries in _windows(map(itemgetter(0), index_rows), namespace, range(matcher.since_ms, matcher.until_ms)):
        found, exists = reader.find(ids := arrays.ints(entries["execution"]))
        if len(found) < len(ids):
            raise StoreCorrupt(f"execution {ids[~exists][0]} is in the index of dead letters, but its row is missing")
        found = found.where(may_match := matcher.may_match(found))
        times_ms = dict(zip(found.ids.tolist(), entries["dead_ms"][may_match].tolist(), strict=True))
        for execution, execution_row in matcher.candidates(found):
            dead_ms = times_ms[execution]
            matcher.cost += LOOKUP_COST
            if matcher.candidate_matches(execution, execution_row):
                before = execution + 1 if backwards else execution - 1
                yield Progress((dead_ms, before), matcher.take_cost(), (execution, execution_row))
            elif matcher.cost >= PROGRESS_COST:
                yield Progress((dead_ms, execution), matcher.take_cost())
        matcher.cost += LOOKUP_COST * (len(ids) - len(found))
        if matcher.cost >= PROGRESS_COST:
            yield Progress((entries["dead_ms"].item(-1), ids.item(-1)), matcher.take_cost())


def _windows(index_keys: Iterator[bytes], namespace: int, times_ms: range) -> Iterator[Records]:
    """Yields keys of dead letters in batches, until one has another namespace or time.

    The first batch is smaller, since many scans end early.
    """
    size = _WINDOW // 2
    while some := list(islice(index_keys, size)):
        entries = np.frombuffer(b"".join(some), _DEAD_LETTER)
        dead_ms = arrays.ints(entries["dead_ms"])
        is_within = (entries["namespace"] == namespace) & (dead_ms >= times_ms.start) & (dead_ms < times_ms.stop)
        if count := np.count_nonzero(np.logical_and.accumulate(is_within)):
            yield entries[:count]
        if count < size:
            return
        size = _WINDOW


def dead_letters_by_job(view: View, namespace: str, most: int) -> Counter[int]:
    """Counts the newest `most` unresolved dead letters of a namespace by job id."""
    scan = dead_letters(view, ExecutionFilter(namespace=namespace), (keys.MAX_MS, 0), backwards=True)
    return Counter(rows.number_at(found[1], rows.EXECUTION_JOB) for _, _, found in islice(scan, most) if found)


def dead_bounds_ms(view: View, namespace: int) -> tuple[int, int]:
    """Returns the failure times of a namespace's oldest and newest unresolved dead letter; zeros if it has none."""
    ends = end_keys(view.cursor(view.tables.dead_letters), keys.pack_small_id(namespace))
    times_ms = [dead_ms for _, dead_ms, _ in map(keys.unpack_dead_letter, ends)]
    return min(times_ms, default=0), max(times_ms, default=0)


def _link_until(view: View, job: int, newest_id: int) -> int | None:
    """Returns the job's newest execution id up to `newest_id`; 0 if there is none, None if it is too far back."""
    execution_row = ExecutionReader(view).get(keys.pack_id(newest_id))
    if execution_row is not None and rows.number_at(execution_row, rows.EXECUTION_JOB) == job:
        return newest_id
    job_row = job_table.get(view, keys.pack_id(job)) or b""
    links = chain(view, job, rows.number_at(job_row, rows.JOB_LAST_EXECUTION))
    for link, _, _ in islice(links, _LINKS_TRIED):
        if link <= newest_id:
            return link
    return None if next(links, None) else 0


class _Search:
    """A scan across jobs. It reads the executions that the index cannot rule out."""

    def __init__(self, view: View, matcher: ExecutionMatcher) -> None:
        self._view = view
        self._reader = ExecutionReader(view)
        self._matcher = matcher
        self._index_states = self._matcher.index_states()
        self._window = _WINDOW

    def scan(self, newest: int) -> Iterator[Progress[int]]:
        matcher = self._matcher
        while newest > 0:
            ids, newest = self._candidates(newest)
            if len(ids):
                yield from self._matches(ids)
            if newest > 0 and matcher.cost >= PROGRESS_COST:
                yield Progress(newest, matcher.take_cost())

    def _matches(self, ids: Ints) -> Iterator[Progress[int]]:
        matcher = self._matcher
        found, _ = self._reader.find(ids)
        found = found.where(matcher.may_match(found))
        self._window = _WIDE_WINDOW if found else _WIDEST_WINDOW
        for execution, execution_row in reversed(matcher.candidates(found)):
            if matcher.candidate_matches(execution, execution_row):
                self._window = _WINDOW
                yield Progress(execution, matcher.take_cost(), (execution, execution_row))
            elif matcher.cost >= PROGRESS_COST:
                yield Progress(execution - 1, matcher.take_cost())

    def _candidates(self, newest: int) -> tuple[Ints, int]:
        """Returns the next ids to read, at or below `newest`, and the id at which to continue after them."""
        if self._matcher.is_timed:
            self._matcher.cost += LOOKUP_COST
            for bits in execution_index.BOUNDS_BITS:
                time_bounds = execution_index.time_bounds_ms(self._view, bits, newest)
                if time_bounds is not None and not self._matcher.overlaps(*time_bounds):
                    return _NO_IDS, max((newest >> bits << bits) - 1, 0)
        if self._index_states is not None:
            self._matcher.cost += _WINDOW_COST
            return self._of_kinds(self._index_states, newest)
        self._matcher.cost += _WINDOW_COST * self._window // _WINDOW
        newest = self._reader.newest_until(newest)
        first = max(0, newest + 1 - self._window)
        return arrays.id_range(first, newest + 1 - first), first - 1

    def _of_kinds(self, index_states: list[int], newest: int) -> tuple[Ints, int]:
        base, bits = execution_index.nearest_section(self._view, index_states, newest)
        if newest - base < bits.bit_length():
            bits &= (2 << newest - base) - 1
        newest = base + bits.bit_length() - 1
        if not bits:
            return _NO_IDS, max(newest, 0)
        first = max(newest - newest % _WINDOW, 1)
        older = bits & (1 << first - base) - 1
        return _ids(first, bits >> first - base), max(base + older.bit_length() - 1, 0)


def _ids(first: int, bits: int) -> Ints:
    """Converts the bitmap of a window to ids. The lowest bit represents the id `first`."""
    packed = np.frombuffer(bits.to_bytes(_WINDOW // 8, "little"), np.uint8)
    return np.unpackbits(packed, bitorder="little").nonzero()[0] + first
