"""Scales down the log of the jobs' heads, so that a handful of jobs use it, and a merge is nearly always under way."""

from contextlib import AbstractContextManager
from unittest import mock

from raftsched.store.jobs import head_log

# Batches of four or more adjacent jobs still go to their pages, and a store may shrink below the threshold.
CONSTANTS = {
    "FEWEST_JOBS": 3,
    "FEWEST_PAGES": 1,
    "DENSE_JOBS_PER_PAGE": 4,
    "JOBS_PER_STEP": 2,
    "STEPS_PER_MERGE": 3,
    "ROW_ENTRIES": 2,
    "MOST_RUN_ROWS": 4,
}


def tiny_head_log() -> AbstractContextManager[object]:
    return mock.patch.multiple(head_log, **CONSTANTS)
