"""The fast path for consecutive handlers in threads behaves like the plain path.

A *series* is a run of such handlers that one runner executes without resuming its asyncio task.
"""

import asyncio
import contextvars
import gc
import json
import math
import random
import threading
import weakref
from collections import defaultdict
from itertools import zip_longest
from typing import Any, NoReturn
from unittest import mock

import pytest

from raftsched.client import Client, Context, KeyClaim, Snooze, Worker, current_context, enable_tracing, tracing
from raftsched.client.calls.key_calls import KeyCalls
from raftsched.client.messages.lease_block import LeaseBlock
from raftsched.client.tracing.otel_spans import Spans
from raftsched.client.worker import stalls, waits
from raftsched.client.worker.runners import RunnerPool
from raftsched.v1 import worker_pb2
from tests.unit.client import handlers_for_processes
from tests.unit.client.scripted_cluster import Entry, ScriptedCluster, serving
from tests.waiting import DEADLINE_S

variable = contextvars.ContextVar("variable", default="clean")

SLOTS = 3
# Pairs of a handler name and a payload. The "thread" handler performs each action that its payload names.
PLAIN = ("thread", b"")
OTHERS = [
    *(("thread", actions) for actions in (b"print", b"progress", b"dedup", b"print progress fail", b"dedup snooze")),
    *(("thread", actions) for actions in (b"cancel", b"progress cancel obey", b"replace", b"print replace obey")),
    *(("task", arguments) for arguments in (b'{"number": 4}', b'{"number": 0}', b'{"number": "four"}')),
    *((name, payload) for name in ("process", "async", "inline") for payload in (b"", b"fail")),
]


class Mix:
    """A worker with every kind of handler. `facts` collects everything that it reports, by execution id."""

    def __init__(self, cluster: ScriptedCluster) -> None:
        self.cluster = cluster
        self.facts: defaultdict[int, set[tuple[object, ...]]] = defaultdict(set)
        self.holding: list[int] = []
        self.gates = {b"cancel": threading.Event(), b"drain": threading.Event()}
        self._loop = asyncio.get_running_loop()
        self.worker = worker = Worker(cluster.addresses, concurrency=SLOTS, processes=1)
        worker.handler("thread")(self._in_thread)
        worker.handler("hold")(self._hold)
        worker.handler("async")(self._on_loop)
        worker.handler("inline", inline=True)(handlers_for_processes.print_and_finish)
        worker.handler("process", process=True)(handlers_for_processes.print_and_finish)

        @worker.task(name="task")
        def divide(number: int) -> float:
            return current_context().execution_id / number

    def _in_thread(self, context: Context, payload: bytes) -> int:
        for action in payload.decode().split():
            match action:
                case "print":
                    print("printed by", context.execution_id)
                case "progress":
                    context.progress(context.execution_id)
                case "dedup":
                    with context.dedup() as once:
                        once.result = context.execution_id
                case "cancel" | "replace":
                    self._loop.call_soon_threadsafe(self.stop, context.execution_id, action)
                    assert context.cancelled.wait(DEADLINE_S)
                case "obey":
                    context.raise_if_cancelled()
                case "snooze":
                    raise Snooze(60)
                case _:
                    raise ValueError(context.execution_id)
        return current_context().execution_id

    def _hold(self, context: Context, payload: bytes) -> None:
        self.holding.append(context.execution_id)
        assert self.gates[payload].wait(DEADLINE_S)

    async def _on_loop(self, context: Context, payload: bytes) -> None:
        await asyncio.sleep(0)
        handlers_for_processes.print_and_finish(context, payload)

    async def claim_key(self, _client: Client, key: str, *, execution_id: int, token: int, **_: object) -> KeyClaim:
        self.facts[execution_id].add(("claim", key, token))
        return KeyClaim(claimed=True, completed=False, result=b"", owner_token=token, expire_time=None)

    async def complete_key(self, _client: Client, key: str, *, token: int, result: bytes, **_: object) -> None:
        self.facts[int(result)].add(("completion", key, token))

    def stop(self, execution: int, action: str) -> None:
        reason = worker_pb2.CANCEL_REASON_REQUESTED if action == "cancel" else worker_pb2.CANCEL_REASON_REPLACED
        token = self.cluster.entries[execution].token
        self.cluster.connections[0].send(cancel_execution={"execution_id": execution, "token": token, "reason": reason})

    def gather_reports(self) -> None:
        cluster, facts = self.cluster, self.facts
        acks, fails = cluster.all_messages("ack"), cluster.all_messages("fail")
        for lease in (lease for ack in acks for lease in ack.leases):
            for execution, result in zip_longest(lease.execution_ids, lease.results, fillvalue=b""):
                facts[execution].add(("result", lease.token, result))
        for failure in (failure for fail in fails for failure in fail.failures):
            failure.started_ms = failure.ended_ms = 0
            facts[failure.execution_id].add(("failure", str(failure)))
        # A slow attempt sends its progress more than once, so the facts are a set. It also sends checkpoints of its
        # output, which its last note replaces or discards.
        for note in (note for message in (*acks, *fails) for note in message.notes):
            output = "" if note.output_kind == worker_pb2.OUTPUT_KIND_CHECKPOINT else note.output
            parts = ("output", output), ("progress", note.progress.value)
            facts[note.execution_id].update(part for part in parts if part[1])
        for entry in cluster.entries.values():
            facts[entry.id].add(("state", entry.state))


async def facts_of_mix(seed: int) -> dict[int, set[tuple[object, ...]]]:
    """Runs three blocks of shuffled work, and returns the reported facts.

    "hold" handlers occupy all slots at known points, so the cancel and the drain find the same unstarted executions in
    every run.
    """
    rng = random.Random(seed)
    async with ScriptedCluster(ttl_ms=600_000, heartbeat_ms=100_000) as cluster:

        def block(hold: bytes = b"") -> list[Entry]:
            drawn = [*OTHERS, *OTHERS, *[PLAIN] * 60]
            rng.shuffle(drawn)
            held = [("hold", hold)] * SLOTS if hold else []
            rows = [*[PLAIN] * 10, *drawn[:80], *held, PLAIN, *drawn[80:]]
            return [cluster.add(name, payload=payload)[0] for name, payload in rows]

        mix = Mix(cluster)
        cluster.nodes[0].idle = True
        blocks = [block(b"cancel"), block(), block(b"drain")]
        with mock.patch.multiple(KeyCalls, claim_key=mix.claim_key, complete_key=mix.complete_key):
            async with serving(mix.worker) as served:
                await cluster.until(lambda: cluster.connections)
                for entries in blocks:
                    cluster.lease_to(cluster.connections[0], entries)
                await cluster.until(lambda: len(mix.holding) == SLOTS)
                mix.stop(unbegun := max(mix.holding) + 1, "cancel")
                await cluster.until(lambda: cluster.released)
                mix.gates[b"cancel"].set()
                await cluster.until(lambda: len(mix.holding) == 2 * SLOTS)
                mix.worker.stop()
                await cluster.until(lambda: blocks[2][-1].id in cluster.released)
                mix.gates[b"drain"].set()
                await asyncio.wait_for(served, DEADLINE_S)
        assert cluster.released == [unbegun, *range(max(mix.holding) + 1, len(cluster.entries) + 1)]
        assert cluster.states(cluster.entries[held] for held in mix.holding) == {"SUCCEEDED"}
        mix.gather_reports()
        return mix.facts


@pytest.mark.suite("long")
async def test_a_mix_of_all_kinds_of_work_ends_the_same_with_and_without_series(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # A slow machine must not make the worker release executions.
    monkeypatch.setattr(waits, "_MAX_WAIT_S", math.inf)
    monkeypatch.setattr(stalls, "_STALL_CHECKS", math.inf)
    original, continuations = RunnerPool._continue_in_thread, []

    def noted(*arguments: Any) -> object:
        continuations.append(call := original(*arguments))
        return call

    monkeypatch.setattr(RunnerPool, "_continue_in_thread", noted)
    in_series = await facts_of_mix(seed=1)
    monkeypatch.setattr(RunnerPool, "_continue_in_thread", lambda *_: None)
    assert in_series == await facts_of_mix(seed=1)
    assert any(continuations)
    kinds = {fact[0] for facts in in_series.values() for fact in facts}
    assert kinds == {"state", "result", "failure", "output", "progress", "claim", "completion"}


@pytest.mark.parametrize("concurrency", [1, 7])
async def test_each_of_many_mixed_executions_runs_once_in_a_clean_context_and_gets_its_own_outcome(
    concurrency: int,
) -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, concurrency=concurrency)
        seen: list[tuple[int, int, str]] = []

        def in_thread(context: Context, _payload: bytes) -> object:
            seen.append((context.execution_id, current_context().execution_id, variable.get()))
            variable.set("used")
            match context.handler:
                case "raises":
                    raise ValueError(context.execution_id)
                case "unfit":
                    return {object()}
                case "reports":
                    context.progress(1)
            return context.execution_id

        async def on_loop(context: Context, payload: bytes) -> object:
            return in_thread(context, payload)

        names = ("returns", "raises", "unfit", "reports")
        for name in names:
            worker.handler(name)(in_thread)
        worker.handler("awaits")(on_loop)
        drawn = random.Random(1).choices([*names, "awaits"], [20, 1, 1, 1, 1], k=1_000)
        entries = [entry for name in drawn for entry in cluster.add(name, 1)]
        async with serving(worker):
            await cluster.until(lambda: worker.stats.confirmed >= len(entries))
        assert set(seen) == {(entry.id, entry.id, "clean") for entry in entries}
        acked = [
            pair
            for ack in cluster.all_messages("ack")
            for lease in ack.leases
            for pair in zip(lease.execution_ids, map(int, lease.results), strict=True)
        ]
        failing = {entry.id for entry, name in zip(entries, drawn, strict=True) if name in ("raises", "unfit")}
        # Compare as sets, because a worker resends a message whose confirmation is late.
        assert set(acked) == {(entry.id, entry.id) for entry in entries if entry.id not in failing}
        assert {one.execution_id for fail in cluster.all_messages("fail") for one in fail.failures} == failing


@pytest.mark.parametrize("error", [ValueError, StopIteration, GeneratorExit, asyncio.CancelledError, SystemExit])
async def test_a_result_whose_encoding_raises_fails_its_execution_and_is_freed_at_once(
    error: type[BaseException], caplog: pytest.LogCaptureFixture
) -> None:
    # pytest would keep the errors that are logged.
    caplog.set_level("CRITICAL", "raftsched")

    class Unreadable(dict[str, int]):
        def items(self) -> NoReturn:
            raise error

    results: list[weakref.ref[Any]] = []

    def returns(_context: Context, _payload: bytes) -> Unreadable:
        results.append(weakref.ref(result := Unreadable(a=1)))
        return result

    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, concurrency=1)
        worker.handler("returns")(returns)
        entries = cluster.add("returns", 30)
        gc.disable()
        try:
            async with serving(worker):
                await cluster.until(lambda: all(entry.errors for entry in entries))
            assert not any(result() for result in results[:-1])
        finally:
            gc.enable()


async def test_tracing_that_is_switched_on_during_a_series_covers_the_next_attempt(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(tracing, "spans", None)
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, concurrency=1)
        worker.handler("plain")(lambda _context, _payload: None)
        worker.handler("switches")(lambda _context, _payload: enable_tracing())
        with mock.patch.object(Spans, "attempt", autospec=True, side_effect=Spans.attempt) as attempt:
            async with serving(worker):
                await cluster.until(lambda: cluster.connections)
                cluster.nodes[0].idle = True
                entries = [*cluster.add("switches"), *cluster.add("plain", 5)]
                cluster.lease_to(cluster.connections[0], entries)
                cluster.nodes[0].idle = False
                await cluster.until(lambda: cluster.states(entries) == {"SUCCEEDED"})
        assert attempt.call_count == 5


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-32-be"])
@pytest.mark.parametrize("text", ['{"é": [1, NaN]}', " 12 ", "1", "[]\r\n", "", "1 2", '{"a": 1} x'])
def test_a_payload_is_read_as_json_loads_reads_it(text: str, encoding: str) -> None:
    payload = text.encode(encoding)
    context = Context(LeaseBlock(worker_pb2.LeaseBatch(execution_ids=[1], payloads=[payload]), received_ms=0), 0, 0)
    try:
        expected = json.loads(payload)
    except ValueError as error:
        with pytest.raises(type(error)):
            context.json()
    else:
        assert repr(context.json()) == repr(expected)
