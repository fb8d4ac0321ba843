"""Filtering jobs as arrays finds exactly the jobs that checking each row finds, however the jobs are stored."""

import random
from collections.abc import Iterator
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.transitions import ExecutionState
from raftsched.state.memory.alerts import rules_of_job
from raftsched.state.queries.rule_coverage import RuleCoverage
from raftsched.state.queries.search import jobs
from raftsched.state.queries.search.matchers import JobMatcher
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table
from raftsched.v1.alert_pb2 import ALERT_KIND_RUNS_TOO_LONG
from raftsched.v1.job_pb2 import JobFilter, JobState
from tests.soak import seeds
from tests.unit.state.support.alerts import put_rule
from tests.unit.state.support.graphs import graph_command
from tests.unit.state.support.machines import MINUTE_MS, Node
from tests.unit.state.support.sealed import SealedNode
from tests.unit.state.support.searches import all_pages, page_of

NAMES = {"namespace": ("default", "other"), "queue": ("a", "b"), "handler": ("h", "i", "j")}
WORDS = ("Report", "straße", "GRÜN", "plain")
CONDITIONS: dict[str, Any] = NAMES | {
    "state": JobState.values(),
    "recurring": (True,),
    "labels": ({"team": "x"}, {"team": "y", "tier": "1"}),
    "name_contains": ("rePort", "strass", "grün", "-1", "step1"),
    "search_steps": (True,),
    "last_outcomes": [[one] for one in ExecutionState] + [[ExecutionState.FAILED, ExecutionState.DEAD_LETTER]],
    "arguments": ({"n": "3"},),
    "text": ("plain", "i"),
}


def live(node: Node, rng: random.Random, minutes: int) -> None:
    """Creates jobs of many kinds, brings them into all states, and deletes some, singly and in long runs."""
    session = node.open_session(*NAMES["queue"], "default", ttl_ms=80_000_000)
    for _ in range(minutes):
        count, first = rng.choice((1, 10, 70)), node.machine.counters.jobs
        created = node.create(
            count,
            due_ms=node.now_ms + rng.choice((0, 0, 100 * MINUTE_MS)),
            every_ms=rng.choice((0, MINUTE_MS)),
            names=rng.choice(([], [f"{rng.choice(WORDS)}-{first + at}" for at in range(count)])),
            payloads=[b'{"n": %d}' % rng.randrange(5) for _ in range(count)],
            labels=rng.choice(({}, *CONDITIONS["labels"])),
            tenants=("t", "u"),
            **{field: rng.choice(names) for field, names in NAMES.items()},
        )
        steps = ["step0", "step1", "step2"]
        node.do(graph_command([[], [0], [1]], every_ms=rng.choice((0, MINUTE_MS)), names=steps, node=node))
        node.fire()
        leased = node.lease(session, 40, *NAMES["queue"], "default")
        executions = list(leased.executions)
        node.ack(leased.token, executions[::2])
        node.fail(leased.token, executions[1::4], permanent=rng.random() < 0.5)
        for change in (command_pb2.PauseJob, command_pb2.CancelJob) * 2:
            node.do(change(job=rng.randint(1, node.machine.counters.jobs)))
        for job in created[:: rng.choice((1, 2, 100))]:
            node.do(command_pb2.CancelJob(job=job))
            node.do(command_pb2.DeleteJob(job=job))
        node.advance(MINUTE_MS)


@pytest.fixture(params=[1, 3, levels.LOWEST])
def first_level(request: pytest.FixtureRequest) -> int:
    level: int = request.param
    return level


@pytest.fixture(params=seeds(1, 10))
def upgraded(tmp_path: Path, first_level: int, request: pytest.FixtureRequest) -> Iterator[Node]:
    """A node that began at `first_level`. The jobs of levels 1 to 3 that have not fired since are whole rows."""
    earlier, rng = SealedNode(tmp_path / "state", first_level), random.Random(request.param + first_level)
    live(earlier, rng, 8)
    with earlier.converted() as node:
        live(node, rng, 8)
        has_whole_rows = any(stored[0] for _, stored in node.machine.view().cursor(node.store.tables.jobs))
        assert has_whole_rows == (first_level <= 3)
        yield node


def test_every_order_finds_what_the_rows_match(upgraded: Node) -> None:
    view, rng, matched = upgraded.machine.view(), random.Random(1), 0
    stored = list(job_table.scan(view))
    for _ in range(40):
        fields = rng.sample(sorted(CONDITIONS), rng.choice((0, 1, 1, 2, 3)))
        wanted = JobFilter(**{field: rng.choice(CONDITIONS[field]) for field in fields})
        wanted.search_steps |= wanted.name_contains == "step1"
        matcher = JobMatcher(view, wanted)
        right = {keys.unpack_id(key): row for key, row in stored if matcher.matches(key, row)}
        pages = partial(all_pages, limit=rng.choice((30, 1_000)), max_cost=rng.choice((200, 10**9)))
        assert pages(partial(jobs.by_id, view, wanted), 0) == [*right], wanted
        assert pages(partial(jobs.by_id, view, wanted, newest_first=True), keys.MAX_ID) == [*reversed(right)], wanted
        by_next_run = pages(partial(jobs.by_next_run, view, wanted), (0, 0))
        others = [job for job, row in right.items() if row[rows.JOB_STATE] != rows.JOB_WAITING]
        assert (sorted(by_next_run), by_next_run[len(right) - len(others) :]) == ([*right], others), wanted
        matched += len(right)
    assert matched > 500


def test_the_scan_for_alert_rules_misses_no_covered_job(upgraded: Node) -> None:
    scopes: list[dict[str, Any]] = [
        {"queue": "a", "handler": "h"},
        {"labels": {"team": "x"}},
        {"namespace": "other", "queue": "b", "labels": {"team": "y", "tier": "1"}},
    ]
    for number, scope in enumerate(scopes):
        upgraded.do(put_rule(ALERT_KIND_RUNS_TOO_LONG, name=f"rule-{number}", **scope))
        # A seed may have drawn no job in this scope.
        upgraded.create(every_ms=MINUTE_MS, **scope)
    view, book, catalog = upgraded.machine.view(), upgraded.machine.alerts, upgraded.machine.catalog
    covered = [
        key
        for key, row in job_table.scan(view)
        if rules_of_job(
            book.groups([ALERT_KIND_RUNS_TOO_LONG], catalog.profile(row[rows.JOB_PROFILE]).source),
            keys.unpack_id(key),
            row,
        )
    ]
    coverage, found, after = RuleCoverage([rule.message for rule in book.rules.values()]), [], 0
    while some := coverage.after(view, after):
        found, after = found + some[0], some[1]
    assert set() < set(covered) <= set(found)
    assert len(found) < job_table.count(view)


@pytest.mark.parametrize("is_committed", [False, True])
def test_a_profile_that_takes_the_id_of_a_removed_one_is_judged_anew(node: Node, is_committed: bool) -> None:
    def on_queue(queue: str) -> list[int]:
        node.machine.commit()
        with node.store.read() if is_committed else nullcontext(node.machine.view()) as view:
            return page_of(jobs.by_id(view, JobFilter(queue=queue), 0))[0]

    (gone,) = node.create(queue="a")
    node.create(queue="c")
    profile = node.job(gone).profile
    assert on_queue("b") == []
    node.do(command_pb2.CancelJob(job=gone))
    node.do(command_pb2.DeleteJob(job=gone))
    node.do(command_pb2.Sweep(limit=1_000))
    # Ids are reused once they wrap around.
    node.machine.counters.profiles = profile - 1
    (job,) = node.create(queue="b")
    assert (node.job(job).profile, on_queue("b")) == (profile, [job])
