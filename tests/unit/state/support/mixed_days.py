"""A randomized test that mixes worker groups, crashes, clock rewinds, sweeps and level changes with all other commands.

A second replica, the twin, applies the same entries. It restarts often and is never queried, so it has none of the
leader's caches, and must still reach the same digest.
"""

import random
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.handler_sets import HANDLER_MISSING_CLASS
from raftsched.model.limits import DAY_MS
from raftsched.model.transitions import TERMINAL
from raftsched.state.results import Leased
from raftsched.store import id_columns, keys, rows
from raftsched.v1 import execution_pb2, job_pb2, limit_pb2
from tests.unit.state.support.any_command import RULES, as_profile
from tests.unit.state.support.job_keys import send_command
from tests.unit.state.support.machines import MINUTE_MS, Node, create_command, profile
from tests.unit.state.support.updates import update

QUEUES = ("a", "b")
HANDLERS = ("h", "i", "j")
POLICIES: dict[str, list[Any]] = {
    "queue": ["a", "a", "b"],
    "priority": [0, 0, 1],
    "tenant": ["", "t", "u"],
    "handler": list(HANDLERS),
    "max_attempts": [1, 3],
    "max_elapsed_ms": [0, 0, 0, 100_000],
    "run_timeout_ms": [0, 0, 2_000, 20_000],
    "jitter_ms": [0, 0, 5_000],
    "jitter_around": [False, True],
    "overlap": job_pb2.OverlapPolicy.values()[1:],
    "overlap_limit": [0, 2],
    "catch_up": job_pb2.CatchUpPolicy.values()[1:],
    "catch_up_window_ms": [0, 0, 100_000],
    "catch_up_limit": [0, 2],
    "catch_up_interval_ms": [0, 1_500],
    "start_deadline_ms": [0, 0, 0, 20_000],
    "pause_after_failures": [0, 0, 1],
    "max_runs": [0, 0, 0, 3],
    "concurrency_key": ["", "", "k"],
}
ONCE_A_TICK = (0, execution_pb2.EXECUTION_CAUSE_DEPENDENCY)
LIMITED = (
    (limit_pb2.LIMIT_SCOPE_QUEUE, "a"),
    (limit_pb2.LIMIT_SCOPE_TENANT, "t"),
    (limit_pb2.LIMIT_SCOPE_HANDLER, "h"),
)


class MixedDay:
    """One random run, fully determined by its seed."""

    def __init__(self, directory: Path, seed: int) -> None:
        self.random = random.Random(seed)
        level = self.pick(levels.LOWEST, levels.HIGHEST)
        self.node = Node(directory / "node", level=level)
        self.twin = Node(directory / "twin", node_id=9, level=level)
        self.blocks: list[Leased] = []
        # The job id and the tick of every execution that a schedule or a dependency has started.
        self.fired: dict[bytes, tuple[int, int]] = {}

    def pick(self, *choices: Any) -> Any:
        return self.random.choice(choices)

    def run(self, steps: int) -> None:
        rare = (self.create, self.create_workflow, self.limit, self.backfill, self.replay, self.reclaim, self.rewind)
        usual = (self.create, self.change, self.update, self.open, self.crash, self.renew, self.sweep, self.extend)
        frequent = (self.wait, self.fire, self.tick, self.lease, self.report)
        actions: list[Callable[[], None]] = [self.rise, self.jump, self.replace_ticks, *rare, *usual * 2, *frequent * 5]
        actions += [self.send] * 5
        # Each run weights the actions differently.
        weights = [self.pick(0, 1, 1, 3) for _ in actions]
        self.create()
        if self.pick(False, False, True):
            # Some runs start with a backlog under limits, where leasing depends most on caches.
            for _ in range(10):
                self.node.create(12, **self.settings())
            self.node.fire()
            actions += [self.lease, self.report, self.limit, self.open, self.rewind, self.wait]
            weights += [100, 40, 10, 10, 10, 20]
        for number, action in enumerate(self.random.choices(actions, weights, k=steps)):
            action()
            self.follow()
            if number % 10 == 0:
                self.check()
        self.finish()

    def close(self) -> None:
        self.node.machine.close()
        self.twin.machine.close()

    # --- callers ---

    def settings(self) -> dict[str, Any]:
        chosen = as_profile({name: self.pick(*choices) for name, choices in POLICIES.items()})
        if grace_ms := self.pick(0, 0, 4_000, 100_000):
            chosen |= {"at_most_once": True, "at_most_once_grace_ms": grace_ms}
        if self.pick(False, True):
            chosen |= {"fifo": True}
        return chosen

    def timing(self) -> dict[str, Any]:
        now_ms = self.node.now_ms
        return dict(
            self.pick(
                {"due_ms": now_ms + self.pick(0, 30_000)},
                {"due_ms": now_ms + 500, "every_ms": self.pick(20_000, MINUTE_MS)},
                {"ticks_ms": _minutes_after(now_ms, 3), "expression": self.pick("* * * * *", "*/1 * * * *")},
            )
        )

    def some_job(self) -> int:
        return keys.unpack_id(self.pick(*jobs)[0]) if (jobs := self.node.table("jobs")) else 0

    def create(self) -> None:
        timing = self.timing()
        self.node.do(create_command(self.pick(1, 12) if len(timing) == 1 else 1, **timing, **self.settings()))

    def send(self) -> None:
        send = send_command(
            self.random.choices("xy", k=self.pick(1, 3)),
            if_waiting=self.pick(*job_pb2.IfWaiting.values()),
            if_running=self.pick(*job_pb2.IfRunning.values()),
            max_delay_ms=self.pick(None, 40_000),
            due_ms=self.node.now_ms + self.pick(0, 0, 3_000, -30_000),
            **self.settings() | {"handler": "h"},
        )
        send.delayed.extend(range(len(send.jobs)))
        self.node.do(self.pick(*[send] * 9, command_pb2.CancelJobsByKey(namespace="default", handler="h", key="x")))

    def create_workflow(self) -> None:
        command = create_command(2, **self.timing(), queue="a")
        dependent = profile(dependency_rule=self.pick(*RULES), queue="b", handler=self.pick(*HANDLERS))
        command.profiles.append(dependent.SerializeToString(deterministic=True))
        is_error_step = dependent.dependency_rule == job_pb2.DEPENDENCY_RULE_ANY_FAILED
        for upstreams in ((0, 1), (0,) if is_error_step else (0, 2)):
            command.jobs.add(profile=1, upstream_positions=upstreams)
        command.nodes.extend(f"n{number}" for number in range(len(command.jobs)))
        self.node.do(command)

    def change(self) -> None:
        job = self.some_job()
        self.node.do(
            self.pick(
                command_pb2.PauseJob(job=job),
                command_pb2.ResumeJob(job=job),
                command_pb2.TriggerJob(job=job, ignore_overlap=self.pick(False, True)),
                command_pb2.RescheduleJob(job=job, due_ms=self.node.now_ms + 700),
                command_pb2.CancelJob(job=job),
                command_pb2.DeleteJob(job=job),
                command_pb2.CancelExecution(execution=self.random.randint(0, self.node.machine.counters.executions)),
                command_pb2.CancelExecution(
                    execution=self.blocks[-1].executions[0] if self.blocks else 0, abandon=True
                ),
            )
        )

    def update(self) -> None:
        if job := self.some_job():
            before = self.node.machine.profile(self.node.job(job).profile)
            fixed = {"dependency_rule": before.dependency_rule, "has_key": before.has_key}
            timing = self.pick({}, self.timing())
            self.node.do(update(self.node, job, reschedule=bool(timing), **fixed, **timing, **self.settings()))

    def backfill(self) -> None:
        if job := self.some_job():
            job_row, ticks_ms = self.node.job(job), _minutes_after(self.node.now_ms - 4 * MINUTE_MS, 3)
            settings = command_pb2.Profile()
            settings.CopyFrom(self.node.machine.profile(job_row.profile))
            settings.priority = 3
            command = command_pb2.CreateBackfill(
                job=job,
                start_ms=ticks_ms[0],
                end_ms=ticks_ms[-1] + 1,
                interval_ms=1_000,
                profile=settings.SerializeToString(deterministic=True),
                job_profile=job_row.profile,
                job_schedule=job_row.schedule,
                ticks_ms=id_columns.pack_ids(ticks_ms),
            )
            self.node.do(command)

    def replay(self) -> None:
        for key, _ in self.node.table("dead_letters")[:3]:
            self.node.do(command_pb2.ReplayDeadLetters(executions=keys.pack_id(keys.unpack_dead_letter(key)[2])))

    def limit(self) -> None:
        scope, name = self.pick(*LIMITED)
        concurrency, rate = self.pick((0, 50), (0, 2_000), (1, 0), (3, 500))
        put = command_pb2.PutLimit(scope=scope, name=name, concurrency=concurrency, rate=rate, weight=1)
        put.burst = 5 if rate else 0
        self.node.do(self.pick(put, put, command_pb2.DeleteLimit(scope=scope, name=name)))

    # --- workers ---

    def open(self) -> None:
        if len(self.node.machine.sessions) > 3:
            self.node.do(command_pb2.CloseSession(session=self.some_session()))
        session = self.node.open_session(
            *QUEUES,
            ttl_ms=self.pick(5_000, 600_000),
            claims_starts=self.pick(False, True),
            run_grace_ms=self.pick(0, 60_000),
        )
        if handlers := self.random.sample(HANDLERS, self.pick(0, 1, 2)):
            self.node.do(command_pb2.NameHandlers(session=session, handlers=handlers))

    def some_session(self) -> int:
        if not self.node.machine.sessions:
            self.open()
        return self.random.choice(sorted(self.node.machine.sessions))

    def lease(self) -> None:
        session = self.some_session()
        for queue in QUEUES:
            self.node.machine.leasable_from_ms(self.some_session(), queue)
        leased = self.node.lease(session, self.pick(1, 3, 40), *QUEUES)
        handlers = self.node.machine.handlers_of(session)
        assert all(self.node.machine.profile(number).handler in handlers for number in leased.profiles)
        if leased.executions:
            self.blocks = [*self.blocks[-3:], leased]

    def report(self) -> None:
        if self.blocks:
            node, block = self.node, self.pick(*self.blocks)
            report = self.pick(node.ack, node.ack, node.start, node.release, node.fail, self.lack_handler, self.claim)
            report(block.token, block.executions[self.pick(0, 0, -1) :])

    def claim(self, token: int, executions: list[int]) -> None:
        claims = [command_pb2.ClaimKey(execution=one, token=token, starts_attempt=True) for one in executions]
        self.node.do(command_pb2.ChangeKeys(claims=claims))

    def lack_handler(self, token: int, executions: list[int]) -> None:
        command = command_pb2.Fail()
        command.failures.add(token=token, execution=executions[0], error_classes=[HANDLER_MISSING_CLASS])
        self.node.do(command)

    def renew(self) -> None:
        self.node.renew(self.some_session(), *(block.token for block in self.blocks))

    def crash(self) -> None:
        for _ in range(self.pick(1, 2, 3)):
            self.node.lease(self.node.open_session(*QUEUES, ttl_ms=100), 10, *QUEUES)
            self.node.advance(100)
            self.node.tick(2)

    # --- the leader and time ---

    def wait(self) -> None:
        self.node.advance(self.pick(1, 400, 3_000, 3_000, 20_000, 61_000, 200_000))

    def fire(self) -> None:
        self.node.fire(self.pick(2, 200))

    def tick(self) -> None:
        self.node.tick(self.pick(1, 2, 200))

    def extend(self) -> None:
        for need in self.node.machine.schedules_to_extend(self.node.now_ms):
            after_ms = need.last_tick_ms or self.node.machine.rewind.to_ms
            omitted = max(0, (self.node.now_ms - after_ms) // MINUTE_MS - 15)
            command = command_pb2.ExtendTicks(
                schedule=need.schedule_id,
                after_ms=need.last_tick_ms,
                ticks_ms=_minutes_after(after_ms + omitted * MINUTE_MS, self.pick(3, 20)),
                omitted=omitted,
                final=self.random.random() < 0.1,
            )
            self.node.do(command)

    def replace_ticks(self) -> None:
        for need in self.node.machine.schedules_to_extend(keys.MAX_MS):
            after_ms = min(need.last_tick_ms or self.node.machine.rewind.to_ms, self.node.now_ms)
            ticks_ms = _minutes_after(after_ms, 5)
            self.node.do(command_pb2.ReplaceTicks(schedule=need.schedule_id, after_ms=after_ms, ticks_ms=ticks_ms))

    def sweep(self) -> None:
        self.node.do(command_pb2.Sweep(limit=self.pick(5, 30, 100, 5_000)))

    def reclaim(self) -> None:
        self.node.reclaim(self.pick(3, 1_000), age_ms=self.pick(30_000, 900_000), executions=self.pick(0, 1))

    def rise(self) -> None:
        for level in range(levels.LOWEST + 1, levels.HIGHEST + 1):
            self.node.do(command_pb2.SetLevel(level=level, release=levels.RELEASE_OF_LEVEL[level]))

    def rewind(self, by_ms: int = 0) -> None:
        # A tick may run again if its execution was removed before the rewind.
        self.fired.clear()
        self.note_ticks()
        self.node.rewind(by_ms or self.pick(10_000, 100_000, 600_000))

    def jump(self) -> None:
        """Moves the clock days ahead and back again, so that tick tables get gaps and lose their old ticks."""
        self.node.advance(3 * DAY_MS)
        for action in self.random.choices((self.extend, self.fire, self.tick, self.change, self.create), k=6):
            action()
        self.rewind(3 * DAY_MS)

    # --- checks ---

    def follow(self) -> None:
        if self.random.random() < 0.15:
            self.twin.machine.commit()
            self.twin.reopen()
        for entry in self.node.entries[len(self.twin.entries) :]:
            self.twin.apply(entry)
        assert self.twin.machine.digest == self.node.machine.digest, "the twin has diverged"

    def note_ticks(self) -> None:
        for execution_key, execution_row in self.node.table("executions"):
            if execution_key not in self.fired and rows.cause_of(execution_row) in ONCE_A_TICK:
                execution = rows.ExecutionRow.unpack(execution_row)
                self.fired[execution_key] = (execution.job, execution.scheduled_for_ms)

    def check(self) -> None:
        self.node.check()
        self.note_ticks()
        doubled = [tick for tick, count in Counter(self.fired.values()).items() if count > 1]
        assert not doubled, f"ticks ran twice: {doubled}"
        if not self.node.machine.rewind.phase:
            # Only cron jobs are checked, because an interval may legitimately wait for a distant first tick.
            crons = {keys.unpack_tick(key)[0] for key, _ in self.node.table("ticks")}
            for packed_job, job_row in self.node.table("jobs"):
                job = rows.JobRow.unpack(job_row)
                if job.schedule in crons and job.state in (rows.JOB_WAITING, rows.JOB_AWAITING_TICKS, rows.JOB_PAUSED):
                    is_near = job.scheduled_for_ms < self.node.now_ms + 2 * MINUTE_MS
                    assert is_near, f"job {keys.unpack_id(packed_job)} still follows the wrong clock"

    def finish(self) -> None:
        """Checks that a healthy worker finishes every execution, and that deleting all jobs leaves no rows."""
        node = self.node
        self.rise()
        for scope, name in LIMITED:
            node.do(command_pb2.DeleteLimit(scope=scope, name=name))
        for session in sorted(node.machine.sessions):
            node.do(command_pb2.CloseSession(session=session))
        jobs = [keys.unpack_id(packed_job) for packed_job, _ in node.table("jobs")]
        for job in jobs:
            node.do(command_pb2.PauseJob(job=job))
        # A day covers backoffs that the small rewinds have delayed, but not one that a jump of three days has.
        node.advance(DAY_MS)
        for _ in range(20):
            node.advance(MINUTE_MS)
            node.tick()
            node.fire()
            session = node.open_session(*QUEUES)
            while (leased := node.lease(session, 1_000, *QUEUES)).executions:
                node.ack(leased.token, leased.executions)
        self.check()
        assert all(row[rows.EXECUTION_STATUS] in TERMINAL for _, row in node.table("executions")), "one is stuck"
        for job in reversed(jobs):
            node.do(command_pb2.DeleteJob(job=job))
        for _ in range(5):
            node.tick()
        while node.machine.sweep_is_due():
            node.do(command_pb2.Sweep(limit=5_000))
        self.follow()
        tables = ("jobs", "executions", "extras", "waits", "profiles", "schedules", "interned")
        left = [name for name in tables if node.table(name)]
        assert not left, f"rows are left in {left}"


def _minutes_after(time_ms: int, count: int) -> list[int]:
    return [(time_ms // MINUTE_MS + number) * MINUTE_MS for number in range(1, count + 1)]
