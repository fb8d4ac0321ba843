"""A node's table of all unresolved failures with their groups, from which it ranks the groups.

The table is a cache. No decision reads it, and no command maintains it: `updated` compares it with the execution index,
which is exact, so it follows every way in which a failure can appear or disappear. It holds no errors, and takes 42
bytes for each failure, however different their messages are.
"""

import zlib
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from raftsched.model.handler_sets import SHELL_HANDLER
from raftsched.model.transitions import IN_FLIGHT, ExecutionState
from raftsched.state.queries.failure_groups import Grouper
from raftsched.state.queries.jobs import get_profile, interned_id
from raftsched.state.queries.search.matchers import ExecutionMatcher
from raftsched.store import keys, rows
from raftsched.store.arrays import Ints, Mask
from raftsched.store.environment import View
from raftsched.store.executions import index as execution_index
from raftsched.store.executions import shared_attempts
from raftsched.store.executions.failures import failure_among, has_failing_step
from raftsched.store.executions.table import ExecutionReader
from raftsched.v1.execution_pb2 import ExecutionFilter

_Columns = Mapping[str, NDArray[Any]]
_Read = Callable[[], AbstractContextManager[View]]

_NAMES = {"namespace": keys.NAMESPACE, "queue": keys.QUEUE, "handler": keys.HANDLER}
_ROW = np.dtype(
    [
        # Twice the execution's id, plus 1 for a dead letter. A retry that becomes a dead letter is thus read again.
        ("key", "i8"),
        # _NO_GROUP for an execution that waits without having failed, such as after a snooze.
        ("group", "i8"),
        ("change_ms", "i8"),
        # The CRC of the worker's name, which is 0 if that is unknown.
        ("worker", "u4"),
        # Interned ids.
        *((name, "u4") for name in _NAMES),
        # Whether the group can change under the same key: a retry may fail anew, and a command may be edited.
        ("may_change", "?"),
        ("is_minor", "?"),
    ]
)
_NO_GROUP = -1
# The fields of a filter that the table can evaluate.
_FILTERS = {*_NAMES, "since", "until", "failure_group", "unresolved"}
# So many failures are read in one view.
_BATCH = 512
# Each update reads so many of the rows that may change, in turn.
_RECHECKED = 500
# The costs, in roughly microseconds, of reading a failure and of reading a bitmap of the index.
_FAILURE_COST = 100
_BITMAP_COST = 2
_MAX_NAMED = 10
_MAX_UNUSED_WORKERS = 1_000


class RankedGroup(NamedTuple):
    """`newest` has the ids of the newest executions, and `workers` those with the most failures, in that order."""

    id: int
    failures: int
    dead_letters: int
    first_ms: int
    last_ms: int
    newest: list[int]
    workers: list[tuple[str, int]]
    worker_count: int


class Ranking(NamedTuple):
    """The largest groups, and the totals of all groups."""

    groups: list[RankedGroup]
    group_count: int
    failures: int


def _columns(found: list[tuple[int, ...]]) -> _Columns:
    records = np.array(found, _ROW)
    return {name: records[name].copy() for name in _ROW.names or ()}


def can_rank(wanted: ExecutionFilter) -> bool:
    return all(one.name in _FILTERS for one, _ in wanted.ListFields())


@dataclass(frozen=True)
class FailureTable:
    """Immutable, so that threads can rank one table while another thread builds the next."""

    # The fields of _ROW, in order of key.
    columns: _Columns = field(default_factory=lambda: _columns([]))
    # By the CRC of the name.
    workers: Mapping[int, str] = field(default_factory=dict)
    # The applied index at which the table was compared with the execution index.
    index: int = -1
    # The number of failures that existed then, and have no row yet.
    uncounted: int = 0
    # The key after which the next update checks rows again.
    rechecked_until: int = 0
    # The cost of the update that made this table, in roughly microseconds.
    cost: int = 0

    def updated(self, read: _Read, limit: int) -> "FailureTable":
        """Returns the table for the present state, with at most `limit` new rows. It sleeps (store/pacing.py)."""
        with read() as view:
            index = view.state().applied_index
            dead, dead_bitmaps = execution_index.ids_in(view, ExecutionState.DEAD_LETTER)
            retrying, retry_bitmaps = execution_index.ids_in(view, ExecutionState.FAILED)
            in_place, leased = _with_failing_steps(view)
        present = np.sort(np.concatenate((2 * dead + 1, 2 * retrying, 2 * in_place)), kind="stable")
        known = self.columns["key"]
        is_kept, missing = _is_in_sorted(known, present), present[~_is_in_sorted(present, known)]
        changeable = known[is_kept & self.columns["may_change"]]
        again = np.roll(changeable, -changeable.searchsorted(self.rechecked_until, "right"))[:_RECHECKED]
        workers = dict(self.workers)
        wanted = np.sort(np.concatenate((_sample(missing, limit), again)))
        fresh = _columns([row for at in range(0, len(wanted), _BATCH) for row in _rows(read, wanted, at, workers)])
        columns = _merged(self.columns, is_kept, fresh)
        if len(workers) > max(len(self.workers), _MAX_UNUSED_WORKERS):
            workers = {crc: workers[crc] for crc in np.unique(columns["worker"]).tolist()}
        cost = _FAILURE_COST * len(wanted) + _BITMAP_COST * (dead_bitmaps + retry_bitmaps)
        cost += (len(present) + leased) // 5
        rechecked_until = again.item(-1) if len(again) else 0
        return FailureTable(columns, workers, index, max(0, len(missing) - limit), rechecked_until, cost)

    def ranking(self, view: View, wanted: ExecutionFilter, limit: int) -> Ranking:
        """Returns the `limit` largest groups. Among equals, the one with the newest execution comes first.

        Minor groups come after all others.
        """
        chosen = self._matches(view, wanted).nonzero()[0]
        chosen = chosen[np.argsort(self.columns["group"][chosen], kind="stable")]
        starts = np.flatnonzero(np.diff(self.columns["group"][chosen], prepend=_NO_GROUP))
        sizes = np.diff(starts, append=len(chosen))
        largest = np.lexsort((-chosen[starts + sizes - 1], -sizes, self.columns["is_minor"][chosen[starts]]))[:limit]
        groups = [self._group(chosen[starts[at] : starts[at] + sizes[at]]) for at in largest.tolist()]
        return Ranking(groups, len(starts), len(chosen))

    def newest_dead_letters(self, limit: int) -> list[int]:
        """Returns the ids of the newest dead letters that are not minor."""
        row_keys = self.columns["key"]
        found: list[int] = (row_keys[(row_keys & 1 == 1) & ~self.columns["is_minor"]][-limit:] >> 1).tolist()
        return found

    def _matches(self, view: View, wanted: ExecutionFilter) -> Mask:
        columns, matcher = self.columns, ExecutionMatcher(view, wanted)
        matches: Mask = columns["group"] != _NO_GROUP
        if wanted.failure_group:
            matches &= columns["group"] == int(wanted.failure_group, 16)
        for name, kind in _NAMES.items():
            if (interned := interned_id(view, kind, getattr(wanted, name), f"filter.{name}")) is not None:
                matches &= columns[name] == interned
        if matcher.is_timed:
            matches &= (columns["change_ms"] >= matcher.since_ms) & (columns["change_ms"] < matcher.until_ms)
        return matches

    def _group(self, positions: Ints) -> RankedGroup:
        row_keys, times_ms, crcs = (self.columns[name][positions] for name in ("key", "change_ms", "worker"))
        crcs, counts = np.unique(crcs[crcs != 0], return_counts=True)
        most = np.argsort(-counts, kind="stable")[:_MAX_NAMED].tolist()
        return RankedGroup(
            id=self.columns["group"].item(positions[0]),
            failures=len(positions),
            dead_letters=int(np.count_nonzero(row_keys & 1)),
            first_ms=int(times_ms.min()),
            last_ms=int(times_ms.max()),
            newest=(row_keys[: -_MAX_NAMED - 1 : -1] >> 1).tolist(),
            workers=[(self.workers[crcs.item(at)], counts.item(at)) for at in most],
            worker_count=len(crcs),
        )


def _with_failing_steps(view: View) -> tuple[Ints, int]:
    """Returns the leased executions whose steps are being retried, and the number of all leased executions."""
    leased = np.sort(np.concatenate([execution_index.ids_in(view, state)[0] for state in IN_FLIGHT]))
    parts = [leased[:0]]
    for start in range(0, len(leased), _BATCH):
        view.pace.give_way()
        found, _ = ExecutionReader(view).find(leased[start : start + _BATCH])
        parts.append(found.ids[found.causes & rows.FAILING_STEP != 0])
    return np.concatenate(parts), len(leased)


def _is_in_sorted(values: Ints, among: Ints) -> Mask:
    if not len(among):
        return np.zeros(len(values), np.bool_)
    found: Mask = among.take(among.searchsorted(values), mode="clip") == values
    return found


def _sample(missing: Ints, limit: int) -> Ints:
    """Returns at most `limit` keys, in runs from all over the range, so that a part ranks like the whole."""
    if len(missing) <= limit:
        return missing
    run = min(limit, _BATCH // 4)
    starts = np.arange(limit // run) * (len(missing) // (limit // run))
    is_taken = np.zeros(len(missing), np.bool_)
    is_taken[(starts[:, None] + np.arange(run)).ravel()] = True
    is_taken[np.flatnonzero(~is_taken)[: limit % run]] = True
    return missing[is_taken]


def _rows(read: _Read, wanted: Ints, start: int, workers: dict[int, str]) -> list[tuple[int, ...]]:
    """Returns the rows for one batch of keys, and adds their workers' names. Omits what has changed its state."""
    row_keys, made = wanted[start : start + _BATCH], []
    with read() as view:
        found, exists = ExecutionReader(view).find(row_keys >> 1)
        attempts, grouper = shared_attempts.of_each(view, found.ids.tolist()), Grouper(view)
        of_profile: dict[bytes, tuple[list[int], bool]] = {}
        for key, row, its_attempts in zip(row_keys[exists].tolist(), found.rows(), attempts, strict=True):
            view.pace.give_way()
            state = ExecutionState.DEAD_LETTER if key & 1 else ExecutionState.FAILED
            status = ExecutionState.FAILED if has_failing_step(row) else row[rows.EXECUTION_STATUS]
            if status != state or execution_index.is_resolved(row):
                continue
            if (packed := row[rows.EXECUTION_PROFILE]) not in of_profile:
                profile = get_profile(view, packed)
                ids = [interned_id(view, kind, getattr(profile, name), name) or 0 for name, kind in _NAMES.items()]
                of_profile[packed] = ids, profile.handler == SHELL_HANDLER
            names, is_command = of_profile[packed]
            failure = failure_among(its_attempts, row)
            found_group = failure and grouper.group(key >> 1, row, failure)
            group, is_minor = (int(found_group.id, 16), found_group.is_minor) if found_group else (_NO_GROUP, False)
            worker = failure.worker if failure else ""
            workers[crc := zlib.crc32(worker.encode())] = worker
            made.append((key, group, execution_index.change_ms(row), crc, *names, is_command or not key & 1, is_minor))
    return made


def _merged(old: _Columns, is_kept: Mask, fresh: _Columns) -> _Columns:
    """Returns the kept rows and the fresh ones, which replace those with the same key. Returns `old` if it is equal."""
    is_known = _is_in_sorted(fresh["key"], old["key"])
    replaced = old["key"].searchsorted(fresh["key"][is_known])
    if is_kept.all() and is_known.all() and all(np.array_equal(old[name][replaced], fresh[name]) for name in old):
        return old
    is_kept = is_kept.copy()
    is_kept[replaced] = False
    places = old["key"][is_kept].searchsorted(fresh["key"])
    return {name: np.insert(column[is_kept], places, fresh[name]) for name, column in old.items()}
