"""The due index of levels 1 to 3 behaves like a set of keys, however many keys share a row."""

import tempfile
from pathlib import Path

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from raftsched.internal.v1 import command_pb2
from raftsched.state.earlier import due_order
from raftsched.state.results import Fired
from raftsched.store import id_columns, keys, rows
from raftsched.store.earlier import due_rows
from raftsched.store.earlier.columns import Segment, within_chunks
from tests.soak import examples
from tests.unit.state.support.machines import ALL_SHARDS, START_MS, Node

ADJACENT_IDS = keys.ADJACENT_IDS
MAX_JOBS = 4 * ADJACENT_IDS
SHARDS = range(7)


@pytest.fixture
def node(tmp_path: Path) -> Node:
    return Node(tmp_path, level=3)


def stored(node: Node) -> dict[bytes, bytes]:
    context = node.machine._context
    return dict(context.writer.cursor(context.tables.due))


def test_consecutive_jobs_with_the_same_due_time_share_a_row(node: Node) -> None:
    node.create(3 * ADJACENT_IDS, due_ms=START_MS)
    # Ids start at 1, so the first row has one job fewer.
    assert stored(node) == {
        keys.due(1, START_MS): rows.DUE_FIRST + bytes((ADJACENT_IDS - 1,)),
        keys.due(ADJACENT_IDS, START_MS): rows.DUE_FIRST + bytes((ADJACENT_IDS,)),
        keys.due(2 * ADJACENT_IDS, START_MS): rows.DUE_FIRST + bytes((ADJACENT_IDS,)),
        keys.due(3 * ADJACENT_IDS, START_MS): rows.DUE_FIRST,
    }


def test_cancelling_one_job_of_a_shared_row_leaves_the_others_due(node: Node) -> None:
    node.create(10, due_ms=START_MS)
    node.do(command_pb2.CancelJob(job=4))
    assert stored(node) == {
        keys.due(1, START_MS): rows.DUE_FIRST + b"\x03",
        keys.due(5, START_MS): rows.DUE_FIRST + b"\x06",
    }
    node.do(command_pb2.CancelJob(job=1))
    node.do(command_pb2.CancelJob(job=10))
    assert [keys.unpack_id(key[keys.DUE_JOB]) for key, _ in node.table("due")] == [2, 3, 5, 6, 7, 8, 9]


@pytest.mark.parametrize("job", [1, 30, 63], ids=["the first", "one between", "the last"])
def test_removing_one_job_writes_at_most_three_rows(node: Node, job: int) -> None:
    node.create(ADJACENT_IDS - 1, due_ms=START_MS + 1)
    context = node.machine._context
    before = context.writer.written_rows
    assert context.due.remove(keys.due(job, START_MS + 1))
    assert context.writer.written_rows - before <= 3
    assert len(node.table("due")) == ADJACENT_IDS - 2


@pytest.mark.parametrize("limit", [1, 5, 63, 64, 65, 100])
def test_fire_respects_its_limit_within_a_shared_row(node: Node, limit: int) -> None:
    node.create(100, due_ms=START_MS)
    counts = []
    while node.table("due"):
        counts.append(node.want(Fired, command_pb2.Fire(shards=ALL_SHARDS, limit=limit)).count)
    assert counts == [limit] * (100 // limit) + [100 % limit] * bool(100 % limit)
    assert [keys.unpack_id(row[rows.EXECUTION_JOB]) for _, row in node.table("executions")] == list(range(1, 101))


def test_recurring_jobs_share_the_row_of_their_next_tick(node: Node) -> None:
    node.create(20, every_ms=60_000, due_ms=START_MS)
    node.fire()
    assert stored(node) == {keys.due(1, START_MS + 60_000): rows.DUE_TICK + b"\x14"}


class DueIndex(RuleBasedStateMachine):
    """Compares the due index with a plain set of keys."""

    @initialize()
    def begin(self) -> None:
        self.directory = tempfile.TemporaryDirectory()
        self.node = Node(Path(self.directory.name), level=3)
        self.context = self.node.machine._context
        self.context.now_ms = START_MS
        self.entry_types: dict[bytes, bytes] = {}
        self.execution = 4

    def teardown(self) -> None:
        if hasattr(self, "directory"):
            self.node.machine.close()
            self.directory.cleanup()

    def waiting(self) -> set[int]:
        return {keys.unpack_id(key[keys.DUE_JOB]) for key in self.entry_types if key[keys.DUE_EXECUTION] == bytes(8)}

    @rule(
        first=st.integers(1, MAX_JOBS),
        count=st.integers(1, 150),
        times=st.lists(st.integers(-3, 3), min_size=1, max_size=3),
        entry_type=st.sampled_from((rows.DUE_FIRST, rows.DUE_TICK)),
    )
    def put_jobs(self, first: int, count: int, times: list[int], entry_type: bytes) -> None:
        waiting = self.waiting()
        jobs = [job for job in range(first, first + count) if job not in waiting]
        times_ms = [START_MS + 500 * times[at * len(times) // len(jobs)] for at in range(len(jobs))]
        self.context.due.put_jobs(jobs, times_ms, entry_type)
        self.entry_types.update(
            (keys.due(job, time_ms), entry_type) for job, time_ms in zip(jobs, times_ms, strict=True)
        )

    @rule(job=st.integers(1, MAX_JOBS), execution=st.integers(1, 3), time=st.integers(-3, 3))
    def put_retry(self, job: int, execution: int, time: int) -> None:
        key = keys.due(job, START_MS + 500 * time, execution)
        self.context.due.put(key, rows.DUE_RETRY)
        self.entry_types[key] = rows.DUE_RETRY

    @rule(first=st.integers(1, MAX_JOBS), count=st.integers(1, 150), step=st.integers(1, 2), time=st.integers(-3, 3))
    def put_retries(self, first: int, count: int, step: int, time: int) -> None:
        jobs, due_ms = range(first, first + count, step), START_MS + 500 * time
        extra = rows.EXECUTION_EXTRA.pack(due_ms, 0, 0)
        failed = Segment(self.execution, len(jobs), id_columns.pack_ids(jobs), bytes(8), bytes(16), b"", extra=extra)
        due_rows.put_retries(self.context.writer, within_chunks([failed]))
        self.entry_types.update(
            (keys.due(job, due_ms, at), rows.DUE_RETRY) for at, job in enumerate(jobs, self.execution)
        )
        self.execution = failed.end

    @rule(data=st.data())
    def remove(self, data: st.DataObject) -> None:
        there = sorted(self.entry_types)
        at = data.draw(st.integers(0, max(0, len(there) - 1)))
        named = there[at : at + data.draw(st.integers(0, 90)) : data.draw(st.integers(1, 3))]
        absent = [keys.due(job, START_MS + 250) for job in data.draw(st.lists(st.integers(1, MAX_JOBS), max_size=3))]
        assert due_rows.remove_named(self.context.writer, [*absent, *named]) == {
            key: self.entry_types.pop(key) for key in named
        }

    @rule(shards=st.sets(st.sampled_from(SHARDS)), limit=st.integers(1, 200), level=st.sampled_from((1, 2)))
    def take(self, shards: set[int], limit: int, level: int) -> None:
        self.context.level = level
        taken, more = (due_order.take_merged if level == 2 else due_order.take)(self.context, sorted(shards), limit)
        ready = self.ready(shards)
        asked = ready[:limit]
        if level == 2:
            # Level 2 takes keys from the same seconds, but may choose other shards within a second.
            left = dict(self.node.table("due"))
            gone = [key for key in ready if key not in left]
            seconds = [sorted(keys.due_ms_of(key) // 1_000 for key in some) for some in (gone, asked)]
            assert seconds[0] == seconds[1]
            newest = {key[keys.DUE_SHARD]: key for key in gone}
            assert all(key > newest.get(key[keys.DUE_SHARD], b"") for key in left)
            asked = sorted(gone, key=lambda key: key[keys.DUE_SHARD.stop :])
        jobs = [key for key in asked if self.entry_types[key] != rows.DUE_RETRY]
        assert taken.jobs == [key[keys.DUE_JOB] for key in jobs]
        assert taken.places == [key[keys.DUE_PLACE] for key in jobs]
        assert taken.retries == [
            keys.unpack_id(key[keys.DUE_EXECUTION]) for key in asked if self.entry_types[key] == rows.DUE_RETRY
        ]
        assert more == (len(ready) > limit)
        for key in asked:
            del self.entry_types[key]

    def ready(self, shards: set[int]) -> list[bytes]:
        """Returns the due keys in firing order: a shard continues to the end of another shard's first second."""
        left = {
            shard: sorted(
                key
                for key in self.entry_types
                if key[keys.DUE_SHARD] == keys.due_shard(shard) and keys.due_ms_of(key) <= START_MS
            )
            for shard in shards
        }
        found: list[bytes] = []
        while heads := sorted((keys.due_ms_of(of[0]) // 1_000, shard) for shard, of in left.items() if of):
            second = heads[1][0] if len(heads) > 1 else START_MS
            of = left[heads[0][1]]
            count = sum(keys.due_ms_of(key) // 1_000 <= second for key in of)
            found += of[:count]
            del of[:count]
        return found

    @invariant()
    def is_the_same(self) -> None:
        if not hasattr(self, "entry_types"):
            return
        assert dict(self.node.table("due")) == self.entry_types
        assert self.context.due.next_due_ms(SHARDS) == min(map(keys.due_ms_of, self.entry_types), default=None)
        for key in list(self.entry_types)[:3]:
            assert self.context.due.contains(key)
        assert not self.context.due.contains(keys.due(1, START_MS + 7))


DueIndex.TestCase.settings = settings(max_examples=examples(20), stateful_step_count=25, deadline=None)
test_any_order_of_changes_leaves_what_a_set_of_keys_would_hold = DueIndex.TestCase
