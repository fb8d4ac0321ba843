"""A run timeout that the cluster detects first is sent to Sentry if it makes the execution a dead letter."""

import asyncio
from typing import Any
from unittest.mock import Mock

import pytest

from raftsched.client import Context
from raftsched.client.worker import sentry
from raftsched.client.worker.ack_buffer import ResultCounts
from raftsched.client.worker.handlers import HandlerRegistry
from raftsched.client.worker.runners import RunnerPool
from raftsched.client.worker.session import Session
from raftsched.v1 import worker_pb2
from tests.unit.client.worker.stream import Stream


@pytest.mark.parametrize(("max_attempts", "asked", "expected"), [(1, [], [4, 3, 2, 1]), (5, [4, 3, 2, 1], [3, 1])])
async def test_timeouts_of_running_and_waiting_executions(
    max_attempts: int, asked: list[int], expected: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    captured: list[int] = []
    monkeypatch.setattr(sentry, "is_active", lambda: True)
    monkeypatch.setattr(sentry, "capture", lambda context, _error: captured.append(context.execution_id))
    route, handlers, both_run = Stream(), HandlerRegistry(), asyncio.Barrier(3)

    async def hang(_context: Context) -> None:
        await both_run.wait()
        await asyncio.Event().wait()

    handlers.add("hang", hang, process=False, inline=False)
    link: Any = Mock(started_after_s=60)
    pool = RunnerPool(concurrency=2, processes=1, listener=link)
    session = Session(
        worker_pb2.Welcome(session=1, session_ttl_ms=10_000, heartbeat_interval_ms=1_000),
        opened_s=asyncio.get_running_loop().time(),
        handlers=handlers,
        pool=pool,
        choose_route=lambda _avoid: route,
        on_flush=lambda: None,
        counts=ResultCounts(),
        calls=link,
    )
    ids, kind = [1, 2, 3, 4], worker_pb2.JobKind(handler="hang", run_timeout_ms=60_000, max_attempts=max_attempts)
    session.take(worker_pb2.LeaseBatch(token=7, execution_ids=ids, job_ids=ids, scheduled_for_ms=ids, kinds=[kind]))
    await both_run.wait()
    for execution in reversed(ids):
        reason = worker_pb2.CANCEL_REASON_RUN_TIMEOUT
        session.cancel(route, worker_pb2.CancelExecution(execution_id=execution, token=7, reason=reason))
    session.ack_buffer.flush()
    await pool.close()

    assert [failure.execution_id for message in route.messages for failure in message.fail.failures] == asked
    for message in route.messages:
        assert message.fail.wants_dead_letters
        dead = worker_pb2.LeasedExecutions(token=7, execution_ids=[1, 3])
        session.ack_buffer.confirm(route, worker_pb2.Confirm(sequence=message.fail.sequence, dead_letters=[dead]))
    assert captured == expected
    session.heartbeat(route)
    assert not route.messages[-1].heartbeat.held_tokens
