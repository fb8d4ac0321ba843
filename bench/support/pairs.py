"""Measures two bench.hot_bucket runs within seconds of each other, so that their rates are comparable.

The speed of a shared machine can change too much between runs that are a minute apart.
"""

import argparse
import math
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from bench.support.drain import QUIET_BEFORE_DUE_S, lead_s, measure_drain
from tests.cluster.processes import now_ms

SLOWEST_PLAIN_DRAIN_PER_S = 50_000


def measure_pair(plain: argparse.Namespace, other: argparse.Namespace) -> list[dict[str, Any]]:
    """Creates the jobs of two clusters, and makes those of `plain` due just before those of `other`. Returns both
    results.

    Each cluster is idle while the other runs its jobs.
    """
    gap_s = math.ceil(plain.jobs / SLOWEST_PLAIN_DRAIN_PER_S + QUIET_BEFORE_DUE_S)
    began_s: list[int] = []
    started, drained = threading.Barrier(2, lambda: began_s.append(now_ms() // 1_000)), threading.Barrier(2)

    @contextmanager
    def until_both_have_drained(_cluster: object) -> Iterator[None]:
        yield
        drained.wait()

    def run(arguments: argparse.Namespace, later_s: int) -> dict[str, Any]:
        def due_time_ms(_arguments: object) -> int:
            started.wait()
            return (began_s[0] + lead_s(plain, other) + later_s) * 1_000

        try:
            with tempfile.TemporaryDirectory(prefix="raftsched-hot-") as directory:
                return measure_drain(arguments, Path(directory), until_both_have_drained, due_time_ms).result
        except BaseException:
            started.abort()
            drained.abort()
            raise

    with ThreadPoolExecutor(2) as pool:
        runs = [pool.submit(run, plain, 0), pool.submit(run, other, gap_s)]
    if errors := [error for one in runs if (error := one.exception())]:
        raise BaseExceptionGroup("a pair of drains failed", errors)
    results = [one.result() for one in runs]
    assert results[0]["drain_s"] < gap_s, "the two drains overlapped"
    return results
