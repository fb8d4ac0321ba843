"""Finds the newest head of a job among the entries of the log (head_log.py), in memory.

A *run* has the newest entry of each job in one part of the log, sorted by job. It never changes, so all threads and
commits share it. An index is a few dozen runs, and a filter of bits spares most lookups the search in all but one.
"""

from bisect import bisect_left
from collections.abc import Sequence
from functools import cached_property
from typing import NamedTuple

import numpy as np

from raftsched.store import arrays
from raftsched.store.arrays import Ints, Mask, Records
from raftsched.store.jobs.head_pages import OPAQUE_ENTRY

# A run's filter has at least this many bytes for each job, so it stops 15 of 16 jobs that the run lacks.
_FILTER_BYTES_PER_JOB = 2


class Heads(NamedTuple):
    """Jobs, and the OPAQUE_ENTRY of each."""

    jobs: Ints
    entries: Records


def newest(parts: Sequence[Heads]) -> Heads:
    """Returns each job's last entry in one or more parts, in order of id."""
    jobs, entries = map(np.concatenate, zip(*parts, strict=True))
    latest = arrays.last_positions(jobs)
    return Heads(jobs[latest], entries.take(latest))


class Run:
    def __init__(self, parts: Sequence[Heads]) -> None:
        self.heads = newest(parts)
        jobs = self.heads.jobs
        is_present = np.zeros(8 << (_FILTER_BYTES_PER_JOB * jobs.size - 1).bit_length(), np.bool_)
        is_present[jobs & is_present.size - 1] = True
        # A job's bit is `job % 8` in the byte `job // 8 & mask`.
        self.filter = np.packbits(is_present, bitorder="little")
        self.mask = self.filter.size - 1


class Index:
    """Runs, oldest first."""

    def __init__(self, runs: Sequence[Run]) -> None:
        self.runs = runs
        self.highest_job = max((run.heads.jobs.item(-1) for run in runs), default=0)

    @cached_property
    def _newest_first(self) -> list[tuple[memoryview, int, memoryview, Records]]:
        """A single lookup indexes a memoryview in a third of the time of an array."""
        return [(run.filter.data, run.mask, run.heads.jobs.data, run.heads.entries) for run in reversed(self.runs)]

    def get(self, job: int) -> bytes | None:
        """Returns the job's newest entry."""
        if job <= self.highest_job:
            byte, bit = job >> 3, 1 << (job & 7)
            for bits, mask, jobs, entries in self._newest_first:
                if bits[byte & mask] & bit and (at := bisect_left(jobs, job)) < len(jobs) and jobs[at] == job:
                    entry: bytes = entries.item(at)
                    return entry
        return None

    def override(self, jobs: Ints, entries: Records) -> Mask:
        """Replaces each of `entries` by the newest of its job, and returns which jobs have one."""
        entries, is_found = entries.view(OPAQUE_ENTRY), np.zeros(jobs.size, np.bool_)
        byte, bit = jobs >> 3, (1 << (jobs & 7)).astype(np.uint8)
        for run in self.runs if jobs.size and arrays.smallest(jobs) <= self.highest_job else ():
            if (passed := (run.filter.take(byte & run.mask) & bit).nonzero()[0]).size:
                places = run.heads.jobs.searchsorted(wanted := jobs[passed])
                is_there = run.heads.jobs.take(places, mode="clip") == wanted
                entries[found := passed[is_there]] = run.heads.entries.take(places[is_there])
                is_found[found] = True
        return is_found

    def starting_at(self, job: int, count: int) -> tuple[Heads, bool]:
        """Returns the newest heads of the lowest jobs from `job` on that have about `count` entries in all runs.

        Also returns whether there may be higher jobs. There must be a run.
        """
        starts = [(run.heads, run.heads.jobs.searchsorted(job).item()) for run in self.runs]
        nearest = np.concatenate([heads.jobs[start : start + count] for heads, start in starts])
        last = np.partition(nearest, count - 1).item(count - 1) if nearest.size >= count else self.highest_job
        parts = [(heads, slice(start, heads.jobs.searchsorted(last, "right"))) for heads, start in starts]
        return newest([Heads(heads.jobs[part], heads.entries[part]) for heads, part in parts]), last < self.highest_job
