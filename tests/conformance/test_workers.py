"""The workers of all languages follow the rules of docs/worker-protocol.md. The tests use scripted fake nodes."""

import asyncio
import contextlib
import json
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

from raftsched.v1 import worker_pb2
from tests.conformance.running import Program, running
from tests.unit.client.scripted_cluster import Connection, Entry, ScriptedCluster, ScriptedNode

SLOTS = 4


class Scene(ScriptedCluster):
    """Scripted nodes with one worker."""

    program: Program
    # The handler `hold` runs until this file exists.
    gate: Path

    def offer(self, handler: str, payload: bytes = b"", count: int = 1, **kind: Any) -> list[Entry]:
        return self.add(handler, count, payload=payload, queue="conformance", **kind)

    async def hold(self, count: int = 1, **kind: Any) -> list[Entry]:
        """Offers executions that run until the file `gate` exists, and returns them once their handlers
        have started.
        """
        entries = self.offer("hold", bytes(self.gate), count, **kind)
        await self.until(lambda: all(map(self.begins, entries)))
        return entries

    def begins(self, entry: Entry) -> int:
        return self.program.lines.count(f"begin {entry.id}")

    async def stopped(self, entry: Entry, reason: str) -> None:
        await self.until(lambda: f"stopped {entry.id} {reason}" in self.program.lines)

    async def succeed_once(self, entries: list[Entry]) -> None:
        await self.until(lambda: self.states(entries) == {"SUCCEEDED"} and all(map(self.begins, entries)))
        assert [self.begins(entry) for entry in entries] == [1] * len(entries)

    def lease_only_at(self, chosen: ScriptedNode | None) -> None:
        for node in self.nodes:
            node.idle = node is not chosen

    def with_credit(self) -> Connection:
        """Returns a stream that has unused credit, and stops all other nodes from leasing."""
        connection = next(one for one in self.connections if one.credit > one.sent)
        self.lease_only_at(connection.node)
        return connection

    def cancel(self, entry: Entry, reason: str = "REQUESTED", question: int = 0, token: int = 0) -> None:
        order = worker_pb2.CancelExecution(
            execution_id=entry.id, token=token or entry.token, question=question, reason=f"CANCEL_REASON_{reason}"
        )
        self.connections[0].send(cancel_execution=order)

    async def has_begun(self, entry: Entry, token: int = 0) -> bool:
        question = len(self.cancel_answers) + 1
        self.cancel(entry, question=question, token=token)
        await self.until(lambda: len(self.cancel_answers) == question)
        assert self.cancel_answers[-1].question == question
        return self.cancel_answers[-1].begun

    async def heartbeats(self, count: int) -> None:
        before = len(self.all_messages("heartbeat"))
        await self.until(lambda: len(self.all_messages("heartbeat")) >= before + count)

    def results(self) -> dict[int, bytes]:
        found = {}
        for lease in (lease for ack in self.all_messages("ack") for lease in ack.leases):
            assert len(lease.started_ms) == len(lease.ended_ms) == len(lease.execution_ids)
            found.update(zip(lease.execution_ids, lease.results or [b""] * len(lease.execution_ids), strict=True))
        return found

    def failures(self) -> dict[int, worker_pb2.Failure]:
        return {failure.execution_id: failure for fail in self.all_messages("fail") for failure in fail.failures}


Stage = Callable[..., contextlib.AbstractAsyncContextManager[Scene]]


@pytest.fixture
def stage(worker: list[str], tmp_path: Path) -> Stage:
    @contextlib.asynccontextmanager
    async def connected(nodes: int = 1, grace_ms: int = 60_000, **timing: int) -> AsyncIterator[Scene]:
        async with Scene(nodes, **timing) as scene:
            scene.cluster_id, scene.gate = "ours", tmp_path / "gate"
            async with running(worker, scene.addresses, GRACE_MS=str(grace_ms)) as scene.program:
                await scene.until(lambda: len(scene.connections) == nodes)
                await scene.until(lambda: sum(one.credit for one in scene.connections) >= SLOTS)
                yield scene

    return connected


async def test_all_streams_share_one_session_and_results_arrive(stage: Stage) -> None:
    async with stage(3) as scene:
        hellos = scene.all_messages("hello")
        assert sorted((hello.session, hello.cluster_id) for hello in hellos) == [(0, ""), (1, "ours"), (1, "ours")]
        assert all({"echo", "hold"} < set(hello.handlers) and hello.sends_receipts for hello in hellos)
        assert sum(one.credit for one in scene.connections) <= 2 * SLOTS

        scene.lease_only_at(None)
        entries = [
            *scene.offer("echo", b"a\x00\xff"),
            *scene.offer("echo"),
            *scene.offer("add", b'{"a": 2, "b": 3}'),
            *scene.offer("describe"),
        ]
        entries[3].attempt = 2
        # This token is too large for a JavaScript number.
        token = scene.lease_to(scene.connections[0], entries, token=2**63 + 1)
        await scene.succeed_once(entries)
        echoed, nothing, added, described = (scene.results()[entry.id] for entry in entries)
        assert (echoed, nothing, json.loads(added)) == (b"a\x00\xff", b"", {"sum": 5})
        assert described.decode() == f"1000004@1700000000004 2 {token}"
        await scene.until(lambda: scene.held_tokens == [])


async def test_each_kind_of_failure_is_reported_with_its_meaning(stage: Stage) -> None:
    async with stage() as scene:
        entries = [scene.offer("fail", how)[0] for how in (b"plain", b"permanent", b"later", b"snooze", b"crash")]
        entries += [*scene.offer("zeros", b"65537"), *scene.offer("unknown")]
        await scene.until(lambda: len(scene.failures()) == len(entries))
        failures = [scene.failures()[entry.id] for entry in entries]
        assert [(one.permanent, one.snooze, one.retry_after_ms) for one in failures[:-1]] == [
            (False, False, 0),
            (True, False, 0),
            (False, False, 90_000),
            (False, True, 60_000),
            (False, False, 0),
            (True, False, 0),
        ]
        plain, *_, crash, _, unknown = failures
        assert plain.error_class == "app.Declined"
        assert "declined" in plain.error
        assert "declined" in crash.error
        assert 0 < plain.started_ms <= plain.ended_ms
        assert (unknown.snooze, unknown.permanent) == (True, False)


async def test_large_batches_arrive_and_reports_stay_small(stage: Stage) -> None:
    # The node revokes a lease that two heartbeats omit. These large batches take a while to arrive, so the heartbeats
    # must be far apart.
    async with stage(heartbeat_ms=7_500) as scene:
        stream = scene.connections[0]
        stream.send(lease_batch=worker_pb2.LeaseBatch(token=5, wants_receipt=True))
        await scene.until(lambda: [receipt.token for receipt in scene.all_messages("receipt")] == [5])
        scene.lease_only_at(None)
        entries = [*scene.offer("describe", bytes(256 * 1024), 24), *scene.offer("zeros", b"65536", 40)]
        scene.lease_to(stream, entries)
        scene.lease_only_at(stream.node)
        entries += scene.offer("echo", count=200)
        await scene.succeed_once(entries)
        assert stream.node.streams == 1
        assert max(ack.ByteSize() for ack in scene.all_messages("ack")) < 1024 * 1024


async def test_a_long_handler_is_reported_and_keeps_its_lease(stage: Stage) -> None:
    async with stage() as scene:
        [entry] = await scene.hold()
        # A batch that arrives twice runs once.
        scene.lease_to(scene.connections[0], [entry], token=entry.token)
        await scene.until(lambda: entry.started and any(ack.notes for ack in scene.all_messages("ack")))
        [note] = scene.all_messages("ack")[0].notes
        assert (note.token, note.execution_id) == (entry.token, entry.id)
        assert (note.progress.value, note.progress.total, note.progress.message) == (b"3", 10, "holding")
        await scene.heartbeats(2)
        assert scene.held_tokens == [entry.token]
        scene.gate.touch()
        await scene.succeed_once([entry])


async def test_a_question_drops_only_an_execution_that_has_not_begun(stage: Stage) -> None:
    async with stage() as scene:
        stream = scene.connections[0]
        busy = await scene.hold(SLOTS)
        scene.lease_only_at(None)
        waiting, overtaken, last = scene.offer("echo", count=3)
        token = scene.lease_to(stream, [waiting])
        assert await scene.has_begun(busy[0])
        assert not await scene.has_begun(waiting, token=token)
        assert not await scene.has_begun(overtaken, token=777)
        scene.lease_to(stream, [overtaken], token=777)
        scene.gate.touch()
        await scene.succeed_once(busy)
        scene.lease_to(stream, [last])
        await scene.succeed_once([last])
        assert scene.begins(waiting) == scene.begins(overtaken) == 0


async def test_handlers_are_stopped_and_only_a_cancel_or_a_timeout_is_reported(stage: Stage) -> None:
    async with stage() as scene:
        cancelled, lost, replaced = await scene.hold(3)
        scene.lease_only_at(None)
        for entry, sent in ((lost, "LEASE_LOST"), (replaced, "REPLACED")):
            scene.cancel(entry, sent)
            await scene.stopped(entry, sent)
            entry.state = "GONE"
        scene.cancel(cancelled)
        await scene.stopped(cancelled, "CANCELLED")
        scene.lease_only_at(scene.nodes[0])
        [slow] = scene.offer("hold", bytes(scene.gate), run_timeout_ms=1_000)
        await scene.stopped(slow, "RUN_TIMEOUT")
        await scene.until(lambda: slow.id in scene.failures() and scene.held_tokens == [])
        assert set(scene.failures()) == {cancelled.id, slow.id}
        assert scene.failures()[slow.id].error_class == "raftsched.RunTimeout"


async def test_an_outcome_is_repeated_until_a_node_confirms_it(stage: Stage) -> None:
    async with stage(2) as scene:
        first, second = scene.nodes
        entries = await scene.hold()
        first.without_quorum = second.without_quorum = True
        scene.gate.touch()
        await scene.until(lambda: sum(bool(ack.leases) for ack in scene.all_messages("ack")) >= 2)
        await second.stop()
        first.deaf, first.without_quorum, second.without_quorum = True, False, False
        # The only remaining node receives the outcome, and dies before it confirms it.
        first.received.clear()
        await scene.until(lambda: any(ack.leases for ack in first.messages("ack")))
        await first.stop()
        await second.start()
        await scene.succeed_once(entries)


@pytest.mark.parametrize("end", ["dies", "drains"])
async def test_a_handler_outlasts_the_node_that_leased_it(stage: Stage, end: str) -> None:
    async with stage(2) as scene:
        stream = scene.with_credit()
        entries = await scene.hold()
        if end == "dies":
            await stream.node.stop()
        else:
            stream.node.leaving = stream.node.idle = True
            stream.send(drain=worker_pb2.Drain())
            await scene.until(lambda: stream not in scene.connections)
        scene.gate.touch()
        await scene.succeed_once(entries)
        stream.node.leaving = False
        if end == "dies":
            await stream.node.start()
        await scene.until(lambda: [one.session for one in scene.connections] == [1, 1])


async def test_a_lost_session_stops_its_handlers_and_a_new_one_goes_on(stage: Stage) -> None:
    async with stage(2) as scene:
        [entry] = await scene.hold()
        scene.expire()
        await scene.stopped(entry, "LEASE_LOST")
        await scene.until(lambda: scene.begins(entry) == 2)
        scene.gate.touch()
        await scene.until(lambda: entry.state == "SUCCEEDED" and [one.session for one in scene.connections] == [2, 2])
        assert not scene.failures()


async def test_handlers_stop_when_the_session_is_not_renewed(stage: Stage) -> None:
    async with stage(ttl_ms=3_000) as scene:
        [entry] = await scene.hold()
        scene.renewing = False
        await scene.stopped(entry, "LEASE_LOST")
        scene.gate.touch()
        scene.renewing = True
        await scene.until(lambda: entry.state == "SUCCEEDED")
        assert not scene.failures()


async def test_a_stopping_worker_finishes_reports_and_says_goodbye(stage: Stage) -> None:
    async with stage() as scene:
        [node] = scene.nodes
        busy = await scene.hold(SLOTS)
        scene.lease_only_at(None)
        waiting = scene.offer("echo", count=2)
        scene.lease_to(scene.connections[0], waiting)
        scene.program.process.terminate()
        await scene.until(lambda: scene.released and any(beat.draining for beat in node.messages("heartbeat")))
        node.without_quorum = True
        scene.gate.touch()
        await scene.until(lambda: sum(bool(ack.leases) for ack in node.messages("ack")) > SLOTS)
        assert not node.messages("goodbye")
        node.without_quorum = False
        assert await scene.program.exit_code() == 0
        await scene.succeed_once(busy)
        assert sorted(scene.released) == [entry.id for entry in waiting]
        assert len(node.messages("goodbye")) == 1


async def test_handlers_that_outlast_the_grace_are_stopped_and_go_back_to_the_cluster(stage: Stage) -> None:
    async with stage(grace_ms=100) as scene:
        [entry] = await scene.hold()
        scene.lease_only_at(None)
        scene.program.process.terminate()
        await scene.stopped(entry, "SHUTDOWN")
        assert await scene.program.exit_code() == 0
        assert (entry.state, scene.sessions, scene.failures()) == ("PENDING", set(), {})


async def test_a_payload_that_does_not_fit_a_typed_handler_fails_for_good(sdk: list[str]) -> None:
    async with Scene() as scene, running([*sdk, "worker"], scene.addresses) as scene.program:
        [entry] = scene.offer("add", b"no JSON")
        await scene.until(lambda: entry.state == "DEAD_LETTER")
        assert "the payload does not fit" in entry.errors[0]


async def test_a_wrapped_error_is_reported_with_its_text_alone(sdk: list[str]) -> None:
    async with Scene() as scene, running([*sdk, "worker"], scene.addresses) as scene.program:
        [entry] = scene.offer("fail", b"odd")
        await scene.until(lambda: entry.id in scene.failures())
        assert "declined" in scene.failures()[entry.id].error
        assert "a-secret" not in scene.failures()[entry.id].error


async def test_a_refused_worker_ends_with_the_error(worker: list[str]) -> None:
    async with ScriptedCluster() as cluster:
        cluster.refuse_hello = "no such queue"
        async with running(worker, cluster.addresses) as program:
            assert await program.exit_code() == 1
            assert program.lines[-1].startswith("error INVALID_")


# The tests below take many seconds, or pass only on a machine that is not overloaded.


@pytest.mark.soak
async def test_handlers_stop_before_the_session_ends(stage: Stage) -> None:
    async with stage(ttl_ms=2_000, heartbeat_ms=500) as scene:
        [entry] = await scene.hold()
        await scene.heartbeats(1)
        scene.renewing, renewed_s = False, time.monotonic()
        await scene.stopped(entry, "LEASE_LOST")
        assert 1 < time.monotonic() - renewed_s < 2.1


@pytest.mark.soak
async def test_a_node_that_hangs_costs_neither_the_session_nor_the_credit(stage: Stage) -> None:
    async with stage(3, ttl_ms=4_000, heartbeat_ms=1_000) as scene:
        hanging = scene.with_credit().node
        entries = await scene.hold()
        for node in scene.nodes:
            node.deaf = node.idle = node is hanging
        await scene.heartbeats(8)
        entries += await scene.hold(SLOTS - 1)
        scene.gate.touch()
        await scene.succeed_once(entries)
        assert scene.sessions == {1}


@pytest.mark.soak
async def test_a_report_without_an_answer_is_sent_again(stage: Stage) -> None:
    async with stage() as scene:
        [node] = scene.nodes
        entries = await scene.hold()
        node.deaf = True
        scene.gate.touch()
        await scene.until(scene.results)
        node.deaf = False
        await scene.succeed_once(entries)


@pytest.mark.soak
async def test_handlers_outlast_a_short_absence_of_all_nodes(stage: Stage) -> None:
    async with stage(2) as scene:
        entries = await scene.hold()
        for node in scene.nodes:
            await node.stop()
        scene.gate.touch()
        # The sleep is the length of the simulated outage.
        await asyncio.sleep(3)
        for node in scene.nodes:
            await node.start()
        await scene.succeed_once(entries)
        assert scene.sessions == {1}


@pytest.mark.soak
async def test_many_small_leases_take_fewer_messages_than_a_node_allows(stage: Stage) -> None:
    async with stage(batch=1) as scene:
        began_s, entries = time.monotonic(), scene.offer("echo", count=2_000)
        await scene.until(lambda: scene.lease() or scene.states(entries) == {"SUCCEEDED"})
        assert len(scene.nodes[0].received) / (time.monotonic() - began_s) < 3_000


@pytest.mark.soak
async def test_a_node_of_another_cluster_is_not_joined(stage: Stage) -> None:
    async with stage(2) as scene:
        await scene.nodes[1].stop()
        other = ScriptedCluster()
        other.cluster_id, other.nodes[0].port = "theirs", scene.nodes[1].port
        async with other:
            await other.until(lambda: other.all_messages("hello"))
            await scene.succeed_once(scene.offer("echo", count=10))
            assert not other.sessions
