"""Measures a node's CPU time for each job that a filter passes over."""

import time
from typing import Any

from bench.questions.node import Node, cores
from raftsched.client import ExecutionState, JobState
from raftsched.client.messages.filters import JobFilter, job_filter
from raftsched.v1 import job_pb2

# The options of `job list`, and the filter that the command makes of them.
FILTERS: dict[str, JobFilter] = {
    "--state paused": {"state": JobState.PAUSED},
    "--queue rare": {"queue": "rare"},
    "--handler rare": {"handler": "rare"},
    "--namespace rare": {"namespace": "rare"},
    "--last failed": {"last_outcome": [ExecutionState.FAILED, ExecutionState.DEAD_LETTER]},
    "--label team=rare": {"labels": {"team": "rare"}},
    "--search rare": {"name_contains": "rare", "search_steps": True},
    "--arg customer=17": {"arguments": {"customer": "17"}},
}


def _scan(node: Node, where: JobFilter, seconds: float, until: float = 1.0) -> tuple[float, int]:
    """Lists jobs for `seconds`, or up to the fraction `until`. Returns the fraction passed, and the matches."""
    request = job_pb2.ListJobsRequest(
        filter=job_filter(where), page_size=101, recent_runs=7, payload_previews=True, read={"linearizable": True}
    )
    end, matches = time.monotonic() + seconds, 0
    while True:
        page = node.cluster.node(1).jobs.ListJobs(request, timeout=60)
        matches += len(page.jobs)
        if not page.next_page_token:
            return 1.0, matches
        if (passed := page.progress.fraction) >= until or (passed and time.monotonic() >= end):
            return passed, matches
        request.page_token = page.next_page_token


def measure(node: Node, jobs: int, seconds: float) -> dict[str, Any]:
    """A first scan maps the store's pages. The measured scans then cover the same jobs, for at least `seconds`."""
    rows = {}
    for options, where in FILTERS.items():
        warm, matches = _scan(node, where, seconds)
        end, before, passed = time.monotonic() + seconds, node.cpu_s(), 0.0
        while not passed or time.monotonic() < end:
            passed += _scan(node, where, seconds, warm)[0]
        cpu_us = (node.cpu_s() - before) / (passed * jobs) * 1e6
        rows[options] = {"cpu_us_per_job": round(cpu_us, 5), "fraction": round(warm, 4), "matches": matches}
    return {"idle_cores": round(cores([node], seconds)[0], 4), "rows": rows}
