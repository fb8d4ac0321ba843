"""Executions with scattered ids have the same outcome at levels 2 and 3."""

import random
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.state.earlier import fire_order
from raftsched.state.memory import profile_cache
from raftsched.state.results import Acknowledged, Leased
from raftsched.store import id_columns, keys
from raftsched.store.earlier import executions as table
from raftsched.store.records import feed_rows
from tests.unit.state.support.call_counts import modules_called_by
from tests.unit.state.support.machines import LEASED, MINUTE_MS, PENDING, QUEUE, Node, replayed
from tests.unit.state.support.mixed import ack_of, create_mixed


def drain(node: Node, between: Callable[[int], object] = lambda _step: None) -> None:
    """Runs 600 jobs to their end, with every kind of report. No choice depends on the ids of executions."""
    rng, session = random.Random(1), node.open_session(ttl_ms=3_600_000)
    create_mixed(node, 600, every_ms=60 * MINUTE_MS)
    for step in range(40):
        node.advance(300)
        node.fire(150)
        leased = node.lease(session, rng.choice((1, 9, 80)))
        assert [int(payload) + 1 for payload in leased.payloads] == list(leased.jobs)
        places = sorted(range(len(leased.jobs)), key=leased.jobs.__getitem__)
        rng.shuffle(places)
        ids = [leased.executions[at] for at in places]
        node.advance(10)
        between(step)
        assert node.start(leased.token, ids[4:8], node.now_ms) == []
        if len(ids) > 4:
            assert node.fail(leased.token, ids[:2]) == node.release(leased.token, ids[2:4]) == []
            places = places[4:]
        assert node.want(Acknowledged, ack_of(node, leased, places[::2] * 2)).stale == []
        assert node.want(Acknowledged, ack_of(node, leased, places)).stale == []
    node.check()


def history(node: Node) -> tuple[dict[int, Any], Counter[Any]]:
    """Returns each job's execution row and result, and the feed's events, without the ids of executions or entries."""
    results = dict(node.table("results"))
    by_job = {}
    for key, row in node.table("executions"):
        one = node.execution(keys.unpack_id(key))
        by_job[one.job] = row[:54], row[62:], results.get(key)
    events: Counter[Any] = Counter()
    for _, row in node.table("feed"):
        for block in feed_rows.sections_of(row):
            for first, jobs in block.pieces():
                for execution, job in enumerate(id_columns.unpack_ids(jobs), first):
                    assert not first or node.execution(execution).job == job
                    events[feed_rows.time_of(row), block.type, block.source, job] += 1
    return by_job, events


@pytest.fixture
def node_level() -> int:
    return levels.LEVEL_3


@pytest.fixture(scope="module")
def drained(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    node = Node(tmp_path_factory.mktemp("drained"), level=levels.LEVEL_3)
    with closing(node.machine):
        drain(node)
        yield node


@pytest.mark.suite("long")
@pytest.mark.parametrize("rises_at", [2, 12, None])
def test_level_2_gives_the_same_history_whenever_the_level_rises(
    tmp_path: Path, drained: Node, rises_at: int | None
) -> None:
    rise = command_pb2.SetLevel(level=levels.LEVEL_3, release=levels.RELEASE_OF_LEVEL[levels.LEVEL_3])
    earlier = Node(tmp_path, level=levels.LEVEL_2)
    with closing(earlier.machine):
        drain(earlier, lambda step: step == rises_at and earlier.do(rise))
        assert history(earlier) == history(drained)


@pytest.mark.suite("long")
@pytest.mark.parametrize("level", [levels.LEVEL_3, levels.HIGHEST])
def test_the_code_of_earlier_levels_does_not_run_at_the_highest_level(tmp_path: Path, level: int) -> None:
    node = Node(tmp_path, level=levels.LEVEL_1)
    with closing(node.machine):
        node.batch(*[command_pb2.SetLevel(level=following) for following in range(levels.LEVEL_2, level + 1)])
        called = {name for name in modules_called_by(lambda: drain(node)) if name.startswith("raftsched.state.earlier")}
        # These two only find that no backlog is left to move.
        called -= {"raftsched.state.earlier.scheduler.migration", "raftsched.state.earlier.scheduler.ready"}
        assert bool(called) == (level < levels.LEVEL_4), called


def test_results_and_run_times_are_stored_with_the_right_executions(drained: Node) -> None:
    results = {keys.unpack_id(key): value for key, value in drained.table("results")}
    assert len(results) > 300
    for execution, result in results.items():
        row = drained.execution(execution)
        assert (int(result), row.ended_ms - row.started_ms) == (row.job, row.job % 7)


@pytest.mark.parametrize("every", [1, 7])
def test_the_times_of_commits_change_neither_digest_nor_rows(tmp_path: Path, drained: Node, every: int) -> None:
    other = replayed(drained, tmp_path, range(0, len(drained.entries), every))
    with closing(other.machine):
        assert (other.machine.digest, other.dump()) == (drained.machine.digest, drained.dump())


def test_a_lease_that_picks_from_a_segment_turns_only_that_segment_into_rows(node: Node) -> None:
    node.create(200)
    node.fire()
    node.lease(node.open_session(), 1)
    assert node.machine.view().entries(node.store.tables.executions) == 63
    assert [node.state_of(execution) for execution in range(1, 201)] == [LEASED] + [PENDING] * 199


@pytest.mark.suite("long")
def test_a_lease_turns_a_bounded_number_of_segments_into_rows(
    tmp_path: Path, drained: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(table, "MOST_CONVERTED_CHUNKS", 1)
    monkeypatch.setattr(fire_order, "is_predictable", lambda _lanes: True)
    wide, small = Node(tmp_path / "wide", level=levels.LEVEL_3), Node(tmp_path / "small", level=levels.LEVEL_3)
    with closing(wide.machine), closing(small.machine):
        create_mixed(wide, 1_000, tenants=1_000)
        wide.fire()
        assert len(wide.lease(wide.open_session(), 30).executions) == 30
        assert wide.machine.view().entries(wide.store.tables.executions) < 3 * 64
        wide.check()
        drain(small)
        assert history(small) == history(drained)


def test_a_lease_that_selects_several_times_splits_segments_only_once(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(table, "MOST_CONVERTED_CHUNKS", 1)
    monkeypatch.setattr(fire_order, "is_predictable", lambda _lanes: True)
    session = node.open_session()
    create_mixed(node, 1_000)
    node.fire(1_000)
    lease = command_pb2.Lease(session=session, queues=[QUEUE], limit=500, payload_bytes_limit=300)
    loosen = table.GroupWriter._convert_to_rows
    with mock.patch.object(table.GroupWriter, "_convert_to_rows", autospec=True, side_effect=loosen) as loosening:
        assert 0 < len(node.want(Leased, lease).executions) < 500
    assert loosening.call_count == 1


def test_equal_traits_stay_one_object_when_a_commit_trims_the_catalog(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An Ack that spans several Traits objects looks up each execution's Traits among those counted for its lease."""
    monkeypatch.setattr(profile_cache, "CACHED_PROFILES", 0)
    session = node.open_session()
    create_mixed(node, 50)
    node.fire(50)
    leased = node.lease(session, 50)
    node.machine.commit()
    assert node.want(Acknowledged, ack_of(node, leased, list(range(50)))).stale == []
