"""Simulated handlers with steps, spawns and waits, and the clients that start, signal, cancel and replay their trees.

The usual accounting knows only the jobs that clients create, so seeds with trees use `checks/tree_watch.py` instead.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Generator, Iterator
from contextlib import contextmanager
from datetime import timedelta
from functools import partial
from hashlib import sha256
from typing import Any
from unittest import mock

from google.protobuf.message import Message

from raftsched.model import sleeps
from raftsched.model.errors import (
    ExecutionNotFound,
    InvalidField,
    JobStateForbids,
    KeyNotOwned,
    LeaseOver,
    RaftschedError,
)
from raftsched.model.retry import WAITING_CLASS
from raftsched.state.commands import family_work
from raftsched.state.context import ApplyContext
from raftsched.state.rules.row_budget import Budget
from raftsched.store.executions.families import TO_WALK
from raftsched.v1 import child_pb2, dedup_pb2, execution_pb2, job_pb2
from raftsched.v1.child_pb2 import JournalEntry
from tests.sim.actors.client import NoResponse, SimClient
from tests.sim.actors.worker import SimWorker
from tests.sim.actors.worker_state import LeasedExecution, Result
from tests.sim.checks.cleanup_watch import CleanupWatch
from tests.sim.checks.journal_watch import identity_of, is_settled
from tests.sim.checks.tree_watch import FIRST_CLEANUP, Origin, TreeWatch
from tests.sim.world.calls import CallResult
from tests.sim.world.timeline import MILLISECOND_US, Violation

PARENT = "parent"
SIGNAL = "paid"
MAX_ATTEMPTS = 3
_LEAVES = ("quick", "quick", "quick", "slow", "moody")
_DEPTH = 2
# The steps before a job continues as new, and the end of its payload afterwards.
_FIRST_STEPS = ("fetch", "store")
_SECOND_ROUND = "/again"
_WALK_EVERY_ENTRIES = 8
_UNKNOWN_OUTCOMES = ("UNAVAILABLE", "RESOURCE_EXHAUSTED", "DEADLINE_EXCEEDED")
_DEDUP_METHODS = {"Claim": "claim", "Complete": "complete"}
# Yields requests and receives their responses. It returns "returns", "fails" or "suspends".
Handler = Generator[Message, Any, str]


@contextmanager
def slow_trees() -> Iterator[None]:
    """Creates, wakes and cancels in the smallest steps, so that other commands come between them."""
    walk = family_work._QUEUES[TO_WALK]

    def walk_rarely(context: ApplyContext, key: bytes, value: bytes, budget: Budget) -> bool:
        return context.index % _WALK_EVERY_ENTRIES == 0 and walk(context, key, value, budget)

    with (
        mock.patch.dict(family_work._QUEUES, {TO_WALK: walk_rarely}),
        mock.patch.multiple(family_work, ROWS=6, AT_ONCE=1, MAX_ROWS=1),
    ):
        yield


def draw_job(handler: str, origin: Origin, rng: random.Random) -> job_pb2.Job:
    retry = {"max_attempts": MAX_ATTEMPTS, "initial_backoff": timedelta(milliseconds=200)}
    delay = timedelta(seconds=rng.choice((0, 0, 0, 1)))
    return job_pb2.Job(handler=handler, payload=origin.payload(), delay=delay, retry=retry)


class TreeWorker(SimWorker):
    """A worker that also has the handler PARENT."""

    def __init__(self, number: int, *, watch: TreeWatch, cleanups: CleanupWatch, **parts: Any) -> None:
        super().__init__(number, **parts)
        self._watch, self._cleanups = watch, cleanups

    def _begin(self, leased: LeasedExecution) -> None:
        if leased.payload.endswith(_SECOND_ROUND):
            leased.payload = leased.payload.removesuffix(_SECOND_ROUND)
            self._watch.second_round[leased.job_id].add(leased.token)
        elif any(token < leased.token for token in self._watch.second_round[leased.job_id]):
            raise Violation(f"job {leased.job_id} is back in its first round")
        self._cleanups.begun.append(leased)
        super()._begin(leased)

    def _finish(self, leased: LeasedExecution) -> None:
        if leased.handler == PARENT:
            self._advance(leased, self._parent(leased), None)
        else:
            super()._finish(leased)

    def _parent(self, leased: LeasedExecution) -> Handler:
        """Runs one or two stages. A job has the same waits in each attempt, but never the same lists."""
        script, depth = random.Random(leased.job_id), Origin.parse(leased.payload).depth
        lease = {"execution_id": leased.execution, "token": leased.token}
        is_long = self._watch.is_long.setdefault(leased.job_id, leased.has_detailed_journals and leased.job_id % 4 > 0)
        is_first_round = is_long and leased.token not in self._watch.second_round[leased.job_id]
        if is_first_round and (ending := (yield from self._first_round(leased, depth))):
            return ending
        settled = yield from self._read_journal(leased)
        # The outcomes that this run has got since its last spawn. The next spawn makes them final.
        outcomes: list[JournalEntry] = []
        has_signal = False
        for spawn in range(1, script.randint(1, 2) + 1):
            calls, has_fallback = script.randint(0, 2), script.random() < 0.7
            for repeat in range(calls):
                step = JournalEntry(type=child_pb2.JOURNAL_ENTRY_TYPE_STEP, name=str(spawn), repeat=repeat)
                is_retried = has_fallback and repeat + 1 < calls
                outcomes.append(settled.get(identity_of(step)) or (yield from self._step(leased, step, is_retried)))
                if outcomes[-1].outcome == child_pb2.JOURNAL_OUTCOME_DONE:
                    break
                is_paused = is_retried and outcomes[-1].outcome == child_pb2.JOURNAL_OUTCOME_FAILED
                if is_paused and leased.job_id % 2 and (yield from self._pause(leased, step)):
                    return "suspends"
                if not (has_fallback and outcomes[-1].outcome == child_pb2.JOURNAL_OUTCOME_FAILED):
                    return "fails"
            for page in self._pages(leased, spawn, depth + 1):
                if page.offset and self._rng.random() < 0.15:
                    self._ledger.count("interrupted uploads")
                    return "fails"
                if (response := (yield page)).spawn:
                    break
            self._watch.sizes[leased.job_id, spawn].add(response.count)
            while outcomes:
                self._watch.journals.settle(leased.job_id, outcomes.pop(), response.index)
            kind = script.choice(("all", "all", "fail fast", "none", "cancel", *["signal"] * 3 * (depth == 0)))
            if kind == "cancel":
                yield child_pb2.CancelChildrenRequest(**lease, spawn=spawn)
            if kind in ("cancel", "none") or (kind == "signal" and has_signal):
                continue
            wait = child_pb2.CheckWaitRequest(**lease, timeout=script.choice((None, None, timedelta(seconds=2))))
            if kind == "all" and leased.job_id % 3 == 0:
                # The job sleeps while its children run. Every later run must find that sleep over.
                wait.signal, wait.repeat, wait.timeout.seconds = sleeps.SIGNAL, spawn, 1
                wait.sleep.name = f"stage {spawn}"
            elif kind == "signal":
                # The signal may never be sent.
                wait.signal, wait.repeat, wait.timeout.seconds = SIGNAL, spawn, 10
            else:
                wait.after_spawn, wait.through_spawn, wait.fail_fast = spawn - 1, spawn, kind == "fail fast"
            wait.strict = True
            response = yield wait
            self._ledger.count(f"{wait.signal or 'children'} {child_pb2.WaitOutcome.Name(response.outcome)}")
            if response.outcome == child_pb2.WAIT_OUTCOME_SUSPEND:
                self._watch.waits[leased.execution, leased.token] = wait
                return "suspends"
            if wait.signal == sleeps.SIGNAL:
                self._watch.journals.check_sleep(leased.job_id, response)
            elif wait.signal and response.outcome == child_pb2.WAIT_OUTCOME_DONE:
                if int(response.value) != leased.job_id:
                    raise Violation(f"job {leased.job_id} got the signal of job {response.value}")
                has_signal = True
            outcomes.append(response.entry)
        return "returns"

    def _first_round(self, leased: LeasedExecution, depth: int) -> Handler:
        """Names cleanups. Some jobs then make two steps and continue as new. Returns "" if the run goes on."""
        if not leased.has_detailed_journals:
            # A newer lease has decided that the job is long.
            return "fails"
        job, lease = leased.job_id, {"execution_id": leased.execution, "token": leased.token}
        for number in range(1 + job % 2):
            origin = Origin(depth + 1, job, FIRST_CLEANUP + number, size=1)
            cleanup = job_pb2.Job(handler=self._rng.choice(("quick", "slow")), payload=origin.payload())
            yield child_pb2.SetCleanupRequest(**lease, name=str(number), cleanup=cleanup)
            if number and job % 3:
                yield child_pb2.SetCleanupRequest(**lease, name=str(number), repeat=1)
                self._cleanups.withdrawn.add(origin)
            else:
                self._cleanups.named[job].add(origin)
        if job % 4 != 1:
            return ""
        seed = ""
        for name in _FIRST_STEPS:
            run_key = f"{job}@{leased.scheduled_for_ms}"
            call = child_pb2.StepCall(execution_id=leased.execution, uses_own_key=True)
            fields = {"key": f"{run_key}/step/{name}", "token": leased.token, "step": call}
            if seed:
                key = f"{run_key}-{sha256((seed + name).encode()).hexdigest()[:16]}"
                self._ledger.count("unclaimed steps")
            else:
                claim = dedup_pb2.ClaimRequest(**fields, execution_id=leased.execution, keep_while_unfinished=True)
                if not (key := (yield claim).step_key):
                    continue
            self._watch.journals.check_key(job, name, key)
            if self._rng.random() < 0.1:
                return "fails"
            call.claims_next, call.is_unclaimed = True, bool(seed)
            seed = (yield dedup_pb2.CompleteRequest(**fields)).step_key_seed
        yield child_pb2.ContinueAsNewRequest(**lease, payload=(leased.payload + _SECOND_ROUND).encode())
        self._ledger.count("rounds")
        return "fails" if self._rng.random() < 0.1 else "suspends"

    def _read_journal(self, leased: LeasedExecution) -> Generator[Message, Any, dict[object, JournalEntry]]:
        """Returns the settled entries by identity."""
        if not leased.journal_entries:
            return {}
        response = yield child_pb2.GetJournalRequest(execution_id=leased.execution, token=leased.token)
        if len(response.entries) < leased.journal_entries:
            raise Violation(f"execution {leased.execution} has {leased.journal_entries} entries, but reads {response}")
        if any(entry.name in _FIRST_STEPS for entry in response.entries):
            raise Violation(f"execution {leased.execution} reads the journal of its first round: {response}")
        self._watch.journals.check_read(leased.job_id, response)
        if any(entry.handled for entry in response.entries):
            self._ledger.count("reads of handled failures")
        return {identity_of(entry): entry for entry in response.entries if is_settled(entry)}

    def _pause(self, leased: LeasedExecution, failed: JournalEntry) -> Generator[Message, Any, bool]:
        """Returns whether the run must suspend before the step's next try."""
        wait = child_pb2.CheckWaitRequest(execution_id=leased.execution, token=leased.token, strict=True)
        wait.signal, wait.repeat, wait.timeout.seconds = f"{sleeps.SIGNAL}/{failed.name}", failed.repeat, 1
        response = yield wait
        if response.outcome != child_pb2.WAIT_OUTCOME_SUSPEND:
            return False
        self._ledger.count("pauses between tries")
        self._watch.waits[leased.execution, leased.token] = wait
        return True

    def _step(
        self, leased: LeasedExecution, entry: JournalEntry, is_retried: bool
    ) -> Generator[Message, Any, JournalEntry]:
        """Gives the entry an outcome that no other run would give it, or none if the step cannot be recorded."""
        fields = {"key": f"{leased.job_id}@{leased.scheduled_for_ms}/step/{entry.name}", "token": leased.token}
        fields["step"] = child_pb2.StepCall(execution_id=leased.execution, repeat=entry.repeat, uses_own_key=True)
        response = yield dedup_pb2.ClaimRequest(**fields, execution_id=leased.execution, keep_while_unfinished=True)
        if response.step_key:
            self._watch.journals.check_key(leased.job_id, entry.name, response.step_key)
        completion = dedup_pb2.CompleteRequest(**fields)
        if response.completed:
            entry.outcome, entry.value = child_pb2.JOURNAL_OUTCOME_DONE, response.result
        elif response.claimed and self._rng.random() < 0.6:
            entry.outcome = child_pb2.JOURNAL_OUTCOME_DONE
            is_large = leased.execution % 7 == 0
            entry.value = completion.result = (b"%d" % leased.token).ljust(70_000 * is_large)
            response = yield completion
            if is_large:
                self._ledger.count("large results of steps")
        elif response.claimed:
            entry.outcome = child_pb2.JOURNAL_OUTCOME_FAILED
            entry.error.message = completion.step.error.message = f"declined under {leased.token}"
            # Other workers show a failed try only by its pause.
            completion.step.is_retried = is_retried and leased.job_id % 3 != 0
            yield completion
        if entry.outcome == child_pb2.JOURNAL_OUTCOME_DONE:
            self._watch.journals.settle(leased.job_id, entry, response.index)
        return entry

    def _pages(self, leased: LeasedExecution, spawn: int, depth: int) -> list[child_pb2.SpawnChildrenRequest]:
        rng = self._rng
        origin = Origin(depth, leased.job_id, spawn, leased.token, size=rng.randint(0, 5))
        handlers = (*_LEAVES, PARENT) if depth < _DEPTH else _LEAVES
        jobs = [draw_job(rng.choice(handlers), origin._replace(position=at), rng) for at in range(origin.size)]
        page = partial(
            child_pb2.SpawnChildrenRequest, execution_id=leased.execution, token=leased.token, key=str(spawn), upload=1
        )
        offsets = range(0, len(jobs) + 1, 2)
        return [page(), *(page(offset=at, jobs=jobs[at : at + 2], last=at == offsets[-1]) for at in offsets)]

    def _advance(self, leased: LeasedExecution, handler: Handler, response: Any) -> None:
        try:
            request = handler.send(response)
        except StopIteration as stop:
            # The delay lets a wake-up overtake the report.
            self._soon(self._rng.choice((0, 300)) * MILLISECOND_US, partial(self._leave, leased, stop.value))
        else:
            self._request(leased, handler, request)

    def _request(self, leased: LeasedExecution, handler: Handler, request: Message) -> None:
        """Repeats a call until its outcome is known. Sometimes a copy follows late, even after the lease has ended."""
        if leased.is_over:
            return

        def on_response(found: CallResult) -> None:
            if found.response is not None:
                self._advance(leased, handler, found.response)
            elif found.error is None or found.error.code.name in _UNKNOWN_OUTCOMES:
                self._soon(200 * MILLISECOND_US, partial(self._request, leased, handler, request))
            elif isinstance(found.error, LeaseOver | JobStateForbids | KeyNotOwned | ExecutionNotFound):
                self._leave(leased, "fails")
            else:
                raise Violation(f"a call of execution {leased.execution} was refused: {found.error!r}")

        method = request.DESCRIPTOR.name.removesuffix("Request")
        call = partial(self._handler_calls.call, _DEDUP_METHODS.get(method, method), request)
        call(on_response)
        if self._rng.random() < 0.2:
            self._soon(self._rng.choice((1, 30, 200, 1_000)) * MILLISECOND_US, partial(call, lambda _: None))

    def _leave(self, leased: LeasedExecution, how: str) -> None:
        if leased.is_over:
            return
        result = Result(leased, how == "returns", self._wall_ms, self._cluster_ms())
        if how == "suspends":
            result.snoozes, result.retry_after_ms, result.error_class = True, 1, WAITING_CLASS
        self._end_run(leased, succeeded=result.succeeded, snoozed=result.snoozes)
        self._report_soon(result)


class TreeClient(SimClient):
    """Creates one root after another, and acts on its newest ones."""

    def __init__(self, number: int, *, watch: TreeWatch, **parts: Any) -> None:
        super().__init__(number, **parts)
        self._watch = watch
        self._roots: list[int] = []
        self._asked_to_replay: set[int] = set()

    def _choices(self) -> tuple[Callable[[], Awaitable[None]], ...]:
        return (*[self._create_root, self._signal_root] * 2, self._cancel_root, self._replay_root, self._delete_root)

    async def _run(self) -> None:
        choices = self._choices()
        while self.is_open:
            await asyncio.sleep(self._rng.uniform(0.05, 1.5))
            try:
                await (self._rng.choice(choices) if self._roots else self._create_root)()
            except NoResponse:
                self._ledger.count("calls given up")
            except RaftschedError as error:
                # The root may have ended or expired. The reference model checks when exactly calls are refused.
                if error.code.name not in ("FAILED_PRECONDITION", "NOT_FOUND"):
                    raise
                self._ledger.count(error.reason)
        self.has_ended = True

    async def _create_root(self) -> None:
        self._requests += 1
        request = job_pb2.CreateJobRequest(
            job=draw_job(PARENT, Origin(), self._rng), request_id=f"{self.number}-{self._requests}"
        )
        self._roots.append((await self._call("create", request)).job.id)
        if self._rng.random() < 0.3:
            # This cancel meets children that are being created, fired and leased.
            await asyncio.sleep(self._rng.uniform(0.0, 0.3))
            await self._cancel_root()

    async def _signal_root(self) -> None:
        root = self._rng.choice(self._roots[-2:])
        request = child_pb2.SignalJobRequest(id=root, signal=SIGNAL, value=b"%d" % root)
        # Only a cluster that has rounds queues signals. The values that no round takes must go with their job.
        request.distinct = self._watch.is_long.get(root, False)
        response = await self._call("SignalJob", request)
        if request.distinct and root in self._watch.signalled and not response.existed:
            self._ledger.count("queued signals")
        self._watch.signalled.add(root)

    async def _cancel_root(self) -> None:
        response = await self._call("cancel", job_pb2.CancelJobRequest(id=self._roots[-1]))
        self._watch.cancelled.setdefault(self._roots[-1], response.index)
        self._ledger.count("cancelled trees")

    async def _delete_root(self) -> None:
        if ended := [root for root in self._roots if root in self._watch.deletable]:
            self._watch.deleted.setdefault(ended[0], False)
            await self._call("delete", job_pb2.DeleteJobRequest(id=ended[0]))
            self._watch.deleted[ended[0]] = True
            self._ledger.count("deleted trees")

    async def _replay_root(self) -> None:
        found = await self._call("dead_letters", execution_pb2.ListDeadLettersRequest(read={"linearizable": True}))
        if roots := [one.execution for one in found.dead_letters if one.execution.job_id in self._roots]:
            dead = self._rng.choice(roots)
            if not (dead.journal.entries and await self._replay_from_step(dead)):
                self._asked_to_replay.add(dead.id)
                await self._call("replay", execution_pb2.ReplayDeadLettersRequest(execution_ids=[dead.id]))
            self._ledger.count("replayed trees")

    async def _replay_from_step(self, dead: execution_pb2.Execution) -> bool:
        """Replays from the journal's last step. Returns False if there is none, or if the cluster refuses."""
        read = child_pb2.GetJournalRequest(execution_id=dead.id, read={"linearizable": True})
        entries = (await self._call("GetJournal", read)).entries
        if not (firsts := [one for one in entries if one.type == child_pb2.JOURNAL_ENTRY_TYPE_STEP and not one.repeat]):
            return False
        forgotten = entries[firsts[-1].position :]
        has_spawn = any(entry.spawn for entry in forgotten)
        if not has_spawn:
            self._watch.journals.may_forget(dead.job_id, forgotten)
        if forgets_signal := not has_spawn and any(entry.signal for entry in forgotten):
            self._watch.may_lose_signal.add(dead.job_id)
        request = execution_pb2.ReplayDeadLettersRequest(execution_ids=[dead.id], from_entry=firsts[-1].name)
        is_first = dead.id not in self._asked_to_replay
        self._asked_to_replay.add(dead.id)
        try:
            response = await self._call("replay", request)
        except InvalidField:
            self._ledger.count("refused replays from a step")
            return False
        # An earlier call without a response may have replayed the dead letter already.
        if is_first and has_spawn:
            raise Violation(f"the replay of execution {dead.id} has forgotten a spawn")
        if is_first:
            self._watch.journals.has_forgotten(dead.job_id, forgotten, response.index)
            self._ledger.count("replays from a step")
        if is_first and forgets_signal:
            self._ledger.count("forgotten signals")
        return True
