"""Simulated clients that send jobs with keys, repeat their requests, and cancel and replay the jobs.

Some of the jobs are the roots of trees, so these seeds also have the workers and the checks of `trees.py`.
"""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import Any

from google.protobuf.message import Message

from raftsched.model.errors import JobKeyTaken, RaftschedError, UnknownName
from raftsched.v1 import bulk_pb2, job_pb2, worker_pb2
from tests.sim.actors.client import REPEATS_WITHIN_MS
from tests.sim.actors.handlers import MOODY
from tests.sim.actors.trees import PARENT, TreeClient, TreeWorker, draw_job
from tests.sim.actors.worker_state import Result, Stream
from tests.sim.checks.job_key_watch import Call, JobKeyWatch, Key, Send
from tests.sim.checks.tree_watch import Origin
from tests.sim.world.timeline import Violation

_HANDLERS = (PARENT, "slow", "flaky", MOODY)
# All clients move on to new keys at this interval, so that a seed has many last sends.
_NEW_KEYS_EVERY_S = 4
_SETTINGS: tuple[dict[str, Any], ...] = (
    *[{}] * 4,
    {"max_delay": timedelta(seconds=1.5)},
    {"priority": 7},
    {"concurrency_key": "x", "concurrency_limit": 2},
    {"if_running": job_pb2.IF_RUNNING_REPLACE},
    {"if_waiting": job_pb2.IF_WAITING_KEEP},
    {"if_waiting": job_pb2.IF_WAITING_KEEP, "if_running": job_pb2.IF_RUNNING_SKIP},
)


class KeyWorker(TreeWorker):
    """Its handler "slow" runs to its end after a cancel, like a thread that never checks.

    Some of its roots fail permanently instead of waiting, and so leave their children running.
    """

    def __init__(self, number: int, *, key_watch: JobKeyWatch, **parts: Any) -> None:
        super().__init__(number, **parts)
        self._key_watch = key_watch

    def _report_soon(self, result: Result) -> None:
        if result.snoozes and result.leased.payload in self._key_watch.sends and self._rng.random() < 0.4:
            result = Result(result.leased, False, self._wall_ms, self._cluster_ms(), permanent=True)
        super()._report_soon(result)

    def _cancel(self, stream: Stream, cancel: worker_pb2.CancelExecution) -> None:
        is_awaited = cancel.awaits_stop or cancel.reason == worker_pb2.CANCEL_REASON_REQUESTED
        for leased in self._running if is_awaited and not cancel.question else ():
            if (leased.token, leased.execution, leased.handler) == (cancel.token, cancel.execution_id, "slow"):
                self._key_watch.ignoring.add(leased)
                self._ledger.count("ignored cancels")
                return
        super()._cancel(stream, cancel)


class KeyClient(TreeClient):
    """Shares a few keys with all other clients."""

    def __init__(self, number: int, *, key_watch: JobKeyWatch, **parts: Any) -> None:
        super().__init__(number, **parts)
        self._key_watch = key_watch
        self._key_of: dict[int, Key] = {}
        # For each confirmed request: the replicated time before its first try, its method, itself and its result.
        self._confirmed: list[tuple[int, str, Message, object]] = []

    def _choices(self) -> tuple[Callable[[], Awaitable[None]], ...]:
        rare = self._cancel_key, self._put_limit, self._replay_all
        inherited = [one for one in super()._choices() if one != self._delete_root]
        return (*inherited, *[self._create_root, self._repeat_request] * 2, *rare)

    async def _call(self, method: str, request: Any, **options: Any) -> Any:
        if method == "replay":
            self._key_watch.replayed.update(request.execution_ids)
        return await super()._call(method, request, **options)

    async def _replay_all(self) -> None:
        """Replays the dead letters of the handler that often fails permanently, if any job has had it."""
        self._requests += 1
        action = bulk_pb2.BulkAction(
            kind=bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS, executions={"namespace": "*", "handler": MOODY}
        )
        request = bulk_pb2.CreateBulkActionRequest(action=action, request_id=f"{self.number}-{self._requests}")
        try:
            await self._call("CreateBulkAction", request)
        except UnknownName:
            return
        self._ledger.count("bulk replays")

    async def _create_root(self) -> None:
        """Makes a few sends in quick succession, singly or in batches."""
        rng = self._rng
        keys = [self._draw_key(), self._draw_key()]
        for _ in range(rng.randint(1, 4)):
            call = Call(self._timeline.now_us)
            jobs = [self._draw_send(rng.choice(keys), call, at) for at in range(rng.choice((1, 1, 2, 4)))]
            separates_tenants = self._key_watch.separates_tenants
            try:
                if len(jobs) == 1:
                    ids, merged = await self._request(call, "create", job_pb2.CreateJobRequest(job=jobs[0]))
                else:
                    ids, merged = await self._request(call, "batch", job_pb2.BatchCreateJobsRequest(jobs=jobs))
            except JobKeyTaken:
                self._ledger.count("calls that met another tenant")
                continue
            for number, job in zip(ids, jobs, strict=True) if separates_tenants else ():
                self._key_watch.check_tenant(number, job.tenant)
            self._key_of |= {number: (job.handler, job.key) for number, job in zip(ids, jobs, strict=True)}
            self._roots += ids
            self._ledger.count("calls that merged" if any(merged) else "calls that only created")
            await asyncio.sleep(rng.choice((0.001, 0.03, 0.3)))

    def _draw_key(self) -> Key:
        return self._rng.choice(_HANDLERS), f"post-{self._timeline.now_s // _NEW_KEYS_EVERY_S:.0f}"

    def _draw_send(self, key: Key, call: Call, position: int) -> job_pb2.Job:
        sends, settings = self._key_watch.sends, self._rng.choice(_SETTINGS)
        job = draw_job(key[0], Origin(position=len(sends)), self._rng)
        job.MergeFrom(job_pb2.Job(key=key[1], tenant="a" * (self._rng.random() < 0.05), **settings))
        sends[job.payload.decode()] = Send(key, call, position, must_run="if_waiting" not in settings)
        return job

    async def _cancel_key(self) -> None:
        key = self._draw_key()
        tenant = "a" if self._key_watch.separates_tenants and self._requests % 4 == 0 else ""
        request = job_pb2.CancelJobsByKeyRequest(handler=key[0], key=key[1], tenant=tenant)
        cancelled, _ = await self._request(self._note_cancel(key), "CancelJobsByKey", request)
        for job in cancelled if tenant else ():
            self._key_watch.check_tenant(job, tenant)

    async def _cancel_root(self) -> None:
        key = self._key_of[self._roots[-1]]
        call = self._note_cancel(key)
        try:
            await super()._cancel_root()
        except RaftschedError:
            # After a retry, an earlier try could still be in flight.
            if self._tries == 1:
                self._key_watch.cancels[key].remove(call)
            raise
        call.confirmed_us = self._timeline.now_us

    def _note_cancel(self, key: Key) -> Call:
        self._key_watch.cancels[key].append(call := Call(self._timeline.now_us))
        return call

    async def _request(self, call: Call, method: str, request: Any) -> tuple[list[int], list[bool]]:
        self._requests += 1
        request.request_id, asked_ms = f"{self.number}-{self._requests}", self._cluster_ms()
        result = _result(await self._call(method, request))
        call.confirmed_us = self._timeline.now_us
        self._confirmed.append((asked_ms, method, request, result))
        return result

    async def _repeat_request(self) -> None:
        asked_ms, method, request, first = self._rng.choice(self._confirmed[-6:])
        if self._cluster_ms() - asked_ms < REPEATS_WITHIN_MS:
            if (result := _result(await self._call(method, request))) != first:
                raise Violation(f"a repeat has another result: {result}, not {first}")
            self._ledger.count("repeats")


def _result(response: Any) -> tuple[list[int], list[bool]]:
    """Returns the job ids and the `merged` flags of a send or a cancel."""
    if isinstance(response, job_pb2.CreateJobResponse):
        return [response.job.id], [response.merged]
    return [*response.job_ids], [*getattr(response, "merged", ())]
