"""A Hypothesis state machine that creates, fires, leases and acknowledges in any order, and checks invariants."""

import tempfile
from pathlib import Path

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from raftsched.internal.v1 import command_pb2
from raftsched.model.transitions import EXECUTION_TRANSITIONS, ExecutionState
from raftsched.state.results import Acknowledged, CancelNeedsWorker, JobCancelled, Leased, Rejected
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions.table import ExecutionReader
from raftsched.v1 import job_pb2
from raftsched.v1.execution_pb2 import SKIP_REASON_START_DEADLINE
from tests.unit.state.support.machines import (
    CANCELLED,
    DEAD_LETTER,
    FAILED,
    LEASED,
    MINUTE_MS,
    PENDING,
    RUNNING,
    SUCCEEDED,
    Node,
    ack_command,
    replayed,
)

QUEUES = ("a", "b")
CRON_TICKS = 3


def reachable() -> dict[int, set[int]]:
    """Returns the states that each execution state can reach through the transition table."""
    found: dict[int, set[int]] = {int(state): {int(state)} for state in ExecutionState}
    for _ in ExecutionState:
        for (state, _), after in EXECUTION_TRANSITIONS.items():
            for targets in found.values():
                if state in targets:
                    targets.add(int(after))
    return found


REACHABLE = reachable()
JOB_SETTINGS = st.fixed_dictionaries(
    {
        "queue": st.sampled_from(QUEUES),
        "priority": st.integers(0, 1),
        "tenant": st.sampled_from(["", "t", "u"]),
        "max_attempts": st.integers(1, 3),
        "run_timeout_ms": st.sampled_from([0, 20_000]),
        "jitter_ms": st.sampled_from([0, 0, 5_000]),
        "overlap": st.sampled_from(list(job_pb2.OverlapPolicy.values())[1:]),
        "overlap_limit": st.sampled_from([0, 2]),
        "catch_up": st.sampled_from(list(job_pb2.CatchUpPolicy.values())[1:]),
        "catch_up_window_ms": st.sampled_from([0, 0, 20_000]),
        "catch_up_limit": st.sampled_from([0, 0, 3]),
        "catch_up_interval_ms": st.sampled_from([0, 0, 4_000]),
        "max_runs": st.sampled_from([0, 0, 0, 4]),
        "start_deadline_ms": st.sampled_from([0, 0, 10_000]),
    }
)
SHARES = st.builds(
    command_pb2.LeaseShare,
    limit=st.integers(0, 12),
    prefetch=st.sampled_from([0, 3, 20]),
    bytes_limit=st.sampled_from([0, 1, 100]),
)


class AnyOrder(RuleBasedStateMachine):
    """Drives one node. The model records the accepted successes, and the first tick of each recurring job."""

    @initialize()
    def begin(self) -> None:
        self.directory = tempfile.TemporaryDirectory()
        self.node = Node(Path(self.directory.name) / "state")
        self.uncommitted_from = 0
        self.states: dict[int, int] = {}
        self.succeeded: set[int] = set()
        # The packed job id of every execution that has existed.
        self.job_of: dict[int, bytes] = {}
        self.blocks: list[Leased] = []
        # Recurring job -> (first tick, milliseconds between ticks).
        self.series: dict[int, tuple[int, int]] = {}
        self.last_cron_tick_ms = 0
        self.open()

    # --- callers ---

    @rule(options=JOB_SETTINGS, count=st.integers(1, 70), in_ms=st.sampled_from([-5_000, 0, 30_000]))
    def create_one_offs(self, options: dict[str, object], count: int, in_ms: int) -> None:
        self.node.create(count, due_ms=self.node.now_ms + in_ms, payloads=[bytes(30)] * count, **options)

    @rule(options=JOB_SETTINGS, every_ms=st.sampled_from([1_000, 7_000]))
    def create_interval(self, options: dict[str, object], every_ms: int) -> None:
        first_ms = self.node.now_ms + 500
        for job in self.node.create(2, every_ms=every_ms, due_ms=first_ms, **options):
            self.series[job] = (first_ms, every_ms)

    @rule(options=JOB_SETTINGS)
    def create_cron(self, options: dict[str, object]) -> None:
        next_ms = self.node.now_ms - self.node.now_ms % MINUTE_MS + MINUTE_MS
        ticks_ms = [next_ms + MINUTE_MS * number for number in range(CRON_TICKS)]
        for job in self.node.create(2, ticks_ms=ticks_ms, **options):
            row = self.node.job(job)
            waits = row.state == rows.JOB_WAITING
            self.series[job] = (row.scheduled_for_ms if waits else next_ms, MINUTE_MS)

    @precondition(lambda self: self.node.machine.counters.jobs)
    @rule(data=st.data())
    def cancel(self, data: st.DataObject) -> None:
        job = data.draw(st.integers(1, self.node.machine.counters.jobs))
        result = self.node.do(command_pb2.CancelJob(job=job))
        if isinstance(result, CancelNeedsWorker) and data.draw(st.booleans()):
            dropped = command_pb2.LeasedBlock(token=result.token, executions=keys.pack_id(result.execution))
            result = self.node.do(command_pb2.CancelJob(job=job, dropped=[dropped]))
        assert isinstance(result, JobCancelled | CancelNeedsWorker | Rejected)

    @rule()
    def replay(self) -> None:
        dead = [keys.unpack_dead_letter(key)[2] for key, _ in self.node.table("dead_letters")][:3]
        self.node.do(command_pb2.ReplayDeadLetters(executions=id_columns.pack_ids(dead)))

    # --- workers ---

    @rule(ttl_ms=st.sampled_from([5_000, 60_000]))
    def open(self, ttl_ms: int = 60_000) -> None:
        if len(self.node.machine.sessions) < 3:
            self.node.open_session(*QUEUES, ttl_ms=ttl_ms)

    @precondition(lambda self: self.node.machine.sessions)
    @rule(data=st.data(), limit=st.integers(1, 40), bytes_limit=st.sampled_from([0, 100]))
    def lease(self, data: st.DataObject, limit: int, bytes_limit: int) -> None:
        session = data.draw(st.sampled_from(sorted(self.node.machine.sessions)))
        leased = self.node.lease(session, limit, *QUEUES, payload_bytes_limit=bytes_limit)
        if leased.executions:
            self.blocks = [*self.blocks[-5:], leased]

    @rule(data=st.data(), shares=st.lists(SHARES, min_size=2, max_size=5), bytes_limit=st.sampled_from([0, 200]))
    def lease_many(self, data: st.DataObject, shares: list[command_pb2.LeaseShare], bytes_limit: int) -> None:
        """Fires and leases. A session may have several shares, and may have ended."""
        self.open()
        self.node.fire(20)
        sessions = sorted({*self.node.machine.sessions, *(block.session for block in self.blocks)})
        for share in shares:
            share.session = data.draw(st.sampled_from(sessions))
        for at, leased in self.node.lease_many(shares, *QUEUES, payload_bytes_limit=bytes_limit).items():
            share, stored = shares[at], [*map(self.node.execution, leased.executions)]
            assert {(row.status, row.session, row.token) for row in stored} == {(LEASED, share.session, leased.token)}
            assert len(stored) <= share.limit
            if share.bytes_limit:
                assert sum(sorted(map(len, leased.payloads))[:-1]) <= share.bytes_limit
            assert all(block.token < leased.token for block in self.blocks)
            self.blocks = [*self.blocks[-5:], leased]

    @precondition(lambda self: self.blocks)
    @rule(data=st.data())
    def start_many(self, data: st.DataObject) -> None:
        """Starts parts of several blocks, each at its own time."""
        stored, now_ms = dict(self.node.table("executions")), self.node.now_ms
        command, expected_ms = command_pb2.Started(started_ms=now_ms), {}
        for block in data.draw(st.permutations(self.blocks)):
            part, time_ms = block.executions[:3], data.draw(st.sampled_from([0, now_ms - 1, now_ms - 400]))
            command.blocks.add(token=block.token, executions=id_columns.pack_ids(part), started_ms=time_ms)
            for execution in (one for one in part if keys.pack_id(one) in stored):
                row = self.node.execution(execution)
                if (row.status, row.token) == (LEASED, block.token):
                    expected_ms[execution] = max(row.leased_ms, time_ms or now_ms)
        self.node.want(Acknowledged, command)
        assert {execution: self.node.execution(execution).started_ms for execution in expected_ms} == expected_ms

    @precondition(lambda self: self.blocks)
    @rule(data=st.data(), what=st.sampled_from(["ack", "ack", "ack", "start", "fail", "give up", "release"]))
    def report(self, data: st.DataObject, what: str) -> None:
        """Reports on part of a lease block, whose lease may already have ended."""
        block = data.draw(st.sampled_from(self.blocks))
        first = data.draw(st.integers(0, len(block.executions) - 1))
        part = block.executions[first : first + data.draw(st.integers(1, 40))]
        if what == "ack":
            ack, size = ack_command(block.token, part), data.draw(st.sampled_from([0, 63, 64, 5_000]))
            results = {keys.pack_id(one): (b"%d" % one).ljust(size) for one in part}
            ack.blocks[0].results.extend(results.values())
            stale = self.node.want(Acknowledged, ack).stale
            reader = ExecutionReader(self.node.machine.view())
            for key in map(keys.pack_id, set(part) - set(stale) - self.succeeded):
                assert reader.result(key)[1:] == results[key]
            self.succeeded |= set(part) - set(stale)
        elif what == "start":
            self.node.start(block.token, part)
        elif what == "release":
            self.node.release(block.token, part)
        else:
            self.node.fail(
                block.token, part, error="boom" * data.draw(st.sampled_from([1, 200])), permanent=what == "give up"
            )

    @precondition(lambda self: self.node.machine.sessions)
    @rule(data=st.data(), holds=st.booleans())
    def renew(self, data: st.DataObject, holds: bool) -> None:
        session = data.draw(st.sampled_from(sorted(self.node.machine.sessions)))
        tokens = [block.token for block in self.blocks if holds and block.session == session]
        self.node.renew(session, *tokens)

    @precondition(lambda self: self.node.machine.sessions)
    @rule(data=st.data(), all_reported=st.booleans())
    def close(self, data: st.DataObject, all_reported: bool) -> None:
        session = data.draw(st.sampled_from(sorted(self.node.machine.sessions)))
        self.node.do(command_pb2.CloseSession(session=session, all_reported=all_reported))

    # --- background loops and time ---

    @rule(limit=st.sampled_from([5, 200]), first=st.sampled_from([0, 1]))
    def fire(self, limit: int, first: int) -> None:
        self.node.fire(limit, range(first, keys.SHARDS))

    @rule(limit=st.sampled_from([1, 200]), grace_ms=st.sampled_from([0, 0, 2_000, 60_000]))
    def tick(self, limit: int, grace_ms: int) -> None:
        machine = self.node.machine
        until_ms = self.node.now_ms - grace_ms
        alive = {session for session, row in machine.sessions.items() if row.expiry_ms > until_ms}
        self.node.do(command_pb2.Tick(limit=limit, grace_ms=grace_ms))
        assert alive <= machine.sessions.keys()

    @rule()
    def extend(self) -> None:
        for need in self.node.machine.schedules_to_extend(self.node.now_ms):
            ticks_ms = [need.last_tick_ms + MINUTE_MS * number for number in range(1, CRON_TICKS + 1)]
            self.node.do(
                command_pb2.ExtendTicks(schedule=need.schedule_id, after_ms=need.last_tick_ms, ticks_ms=ticks_ms)
            )

    @rule(by_ms=st.sampled_from([1, 400, 3_000, 61_000, 900_000]))
    def wait(self, by_ms: int) -> None:
        self.node.advance(by_ms)

    @rule()
    def lead(self) -> None:
        self.node.do(command_pb2.LeaderStarted(session_grace_ms=5_000))

    @rule()
    def commit(self) -> None:
        self.node.machine.commit()
        self.uncommitted_from = len(self.node.entries)

    @rule()
    def crash(self) -> None:
        digest, tail = self.node.machine.digest, self.node.entries[self.uncommitted_from :]
        self.node.reopen()
        del self.node.entries[self.uncommitted_from :]
        for entry in tail:
            self.node.apply(entry)
        assert self.node.machine.digest == digest

    # --- invariants ---

    @invariant()
    def indexes_are_consistent(self) -> None:
        self.node.check()

    @invariant()
    def states_change_by_the_table_and_an_accepted_completion_is_final(self) -> None:
        stored = {keys.unpack_id(key): value for key, value in self.node.table("executions")}
        found = {execution: value[rows.EXECUTION_STATUS] for execution, value in stored.items()}
        self.job_of |= {execution: value[rows.EXECUTION_JOB] for execution, value in stored.items()}
        for execution, state in found.items():
            assert state in REACHABLE[self.states.get(execution, int(PENDING))]
        self.states = found
        for execution in self.succeeded:
            if execution in found:
                assert found[execution] == SUCCEEDED
            else:
                assert self.job_of[execution] not in dict(self.node.table("jobs")), "only its job's deletion removes it"

    @invariant()
    def every_tick_fired_once_or_is_recorded_as_skipped(self) -> None:
        replays = {
            row.replayed_as
            for _, value in self.node.table("executions")
            if (row := rows.ExecutionRow.unpack(value)).replayed_as
        }
        fired: dict[int, list[int]] = {}
        for key, value in self.node.table("executions"):
            row = rows.ExecutionRow.unpack(value)
            assert row.scheduled_for_ms <= row.fired_ms
            if keys.unpack_id(key) not in replays and not self._is_too_late(row):
                fired.setdefault(row.job, []).append(row.scheduled_for_ms)
        for key, value in self.node.table("extras"):
            if key[8] == keys.EXTRA_WAITING:
                fired.setdefault(keys.unpack_id(key[:8]), []).append(rows.WAITING.unpack_from(value)[0])
        for job, (first_ms, every_ms) in self.series.items():
            row_of_job = self.node.job(job)
            if row_of_job.state == rows.JOB_CANCELLED:
                continue
            passed = list(fired.get(job, ()))
            for skip_first_ms, skip_last_ms, count, _ in self.node.skipped(job):
                skipped = range(skip_first_ms, skip_last_ms + 1, every_ms)
                assert len(skipped) == count
                passed += skipped
            waits = row_of_job.state == rows.JOB_WAITING
            until_ms = row_of_job.scheduled_for_ms if waits else row_of_job.scheduled_for_ms + 1
            assert sorted(passed) == list(range(first_ms, until_ms, every_ms)), job

    def _is_too_late(self, row: rows.ExecutionRow) -> bool:
        """Whether the execution missed its start deadline, so that its tick is also recorded as skipped."""
        if (row.status, row.attempt) != (CANCELLED, 0):
            return False
        return any(
            first_ms <= row.scheduled_for_ms <= last_ms
            for first_ms, last_ms, _, reason in self.node.skipped(row.job)
            if reason == SKIP_REASON_START_DEADLINE
        )

    def teardown(self) -> None:
        if not hasattr(self, "node"):
            return
        self.finish()
        other = replayed(self.node, Path(self.directory.name) / "other", range(0, len(self.node.entries), 4))
        assert other.machine.digest == self.node.machine.digest
        assert other.dump() == self.node.dump()
        other.machine.close()
        self.node.machine.close()
        self.directory.cleanup()

    def finish(self) -> None:
        """Checks that all work finishes once a healthy worker runs."""
        node = self.node
        for job in self.series:
            node.do(command_pb2.CancelJob(job=job))
        node.advance(7_200_000)
        node.tick(10_000)
        session = node.open_session(*QUEUES, ttl_ms=80_000_000)
        for _ in range(40):
            node.advance(120_000)
            node.fire(10_000)
            leased = node.lease(session, 10_000, *QUEUES)
            if leased.executions:
                node.ack(leased.token, leased.executions)
                # A job whose execution was running could not be cancelled earlier, and its overlap queue may have
                # started another.
                for job in self.series:
                    node.do(command_pb2.CancelJob(job=job))
            elif node.machine.next_due_ms(range(keys.SHARDS)) is None:
                break
        node.check()
        ended = {int(SUCCEEDED), int(DEAD_LETTER), int(CANCELLED)}
        unfinished = {int(PENDING), int(LEASED), int(RUNNING), int(FAILED)}
        states = [value[rows.EXECUTION_STATUS] for key, value in node.table("executions")]
        alive = [state for state in states if state in unfinished]
        assert not alive, alive
        assert set(states) <= ended
