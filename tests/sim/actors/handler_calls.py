"""The calls that simulated handlers make while they run: claiming dedup keys, and reading upstream results."""

import random
from collections.abc import Callable

from google.protobuf.message import Message

from raftsched.model.errors import (
    DisksNearlyFull,
    ExecutionNotFound,
    KeyNotOwned,
    LeaseOver,
    NoResult,
    RaftschedError,
    ResultRemoved,
)
from raftsched.v1 import dedup_pb2, execution_pb2, job_pb2
from tests.sim.actors.worker_state import LeasedExecution
from tests.sim.checks.dedup_watch import Done
from tests.sim.checks.ledger import Ledger
from tests.sim.world.calls import CallResult
from tests.sim.world.network import Network
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import MILLISECOND_US, SECOND_US, Timeline, Violation

CALL_TIMEOUT_US = 4 * SECOND_US
SHARED_KEYS = 2
KEEP_MS = (2_000, 60_000)


class HandlerCalls:
    """Makes the handler calls of one worker.

    `guard()` returns a wrapper for callbacks. The wrapper drops a callback if the worker has crashed since, and defers
    it while the worker is stalled.
    """

    def __init__(
        self,
        number: int,
        *,
        nodes: list[SimNode],
        timeline: Timeline,
        network: Network,
        rng: random.Random,
        ledger: Ledger,
        cluster_ms: Callable[[], int],
        guard: Callable[[], Callable[[Callable[[], None]], None]],
    ) -> None:
        self._number = number
        self._nodes = nodes
        self._timeline = timeline
        self._network = network
        self._rng = rng
        self._ledger = ledger
        self._cluster_ms = cluster_ms
        self._guard = guard

    def _soon(self, delay_us: int, call: Callable[[], None]) -> None:
        run = self._guard()
        self._timeline.after(delay_us, lambda: run(call))

    def call(self, method: str, request: Message, then: Callable[[CallResult], None]) -> None:
        """Calls a random node, and passes the result to `then`.

        A timeout gives an empty result. `then` is not called if the worker has crashed in the meantime.
        """
        number, node, run = self._number, self._rng.choice(self._nodes), self._guard()
        waiting = [then]

        def on_response(found: CallResult) -> None:
            run(lambda: waiting.pop()(found) if waiting else None)

        def back(found: CallResult) -> None:
            if self._network.can_reach(node.number, number):
                self._timeline.after(self._network.delay_us(node.number, number), lambda: on_response(found))

        def arrive() -> None:
            if node.is_responsive:
                node.serve(method, request, node.loop.time() + CALL_TIMEOUT_US / SECOND_US, back)

        if self._network.can_reach(number, node.number):
            self._timeline.after(self._network.delay_us(number, node.number), arrive)
        self._timeline.after(CALL_TIMEOUT_US, lambda: on_response(CallResult()))

    # --- keys -------------------------------------------------------------------------------------------------------

    def do_once(self, leased: LeasedExecution, then: Callable[[bool], None]) -> None:
        """Claims a dedup key, works briefly, and completes the key. `then` receives whether the key is completed."""
        rng = self._rng
        key = (
            f"{leased.key}/{leased.scheduled_for_ms}" if rng.random() < 0.5 else f"shared-{rng.randrange(SHARED_KEYS)}"
        )
        # Dedup keys are scoped by namespace, so the ledger needs distinct names.
        key += self._ledger.jobs[leased.key].settings.namespace
        keep_ms = rng.choice(KEEP_MS)
        known = self._ledger.keys.done.get(key)
        request = dedup_pb2.ClaimRequest(key=key, token=leased.token, execution_id=leased.execution)
        # The default keeps a key longer than any of KEEP_MS.
        if leased.execution % 4:
            request.keep.FromMilliseconds(keep_ms)

        def on_response(found: CallResult) -> None:
            if found.response is None:
                if found.error is not None:
                    self._refused(found.error, LeaseOver)
                then(False)
                return
            self._check_claim(known, leased, key, found.response)
            if found.response.claimed:
                takes_us = rng.randint(MILLISECOND_US, 2 * SECOND_US)
                self._soon(takes_us, lambda: self._complete(leased, key, keep_ms, then))
            else:
                self._ledger.count("keys done before" if found.response.completed else "keys of others")
                then(found.response.completed)

        self.call("claim", request, on_response)

    def claim_start(self, leased: LeasedExecution) -> None:
        """Records the execution's start, with the shortest `keep`, so that the cluster has to extend it."""
        execution = leased.execution
        request = dedup_pb2.ClaimRequest(
            key=f"{execution}/start/", token=leased.token, execution_id=execution, records_start=True
        )
        request.keep.FromSeconds(1)

        def on_response(found: CallResult) -> None:
            if found.response is not None:
                self._ledger.count("starts recorded" if found.response.claimed else "starts found")
                self._ledger.keys.confirm_start(execution, found.response.owner_token)
            elif found.error is not None:
                self._refused(found.error, LeaseOver)

        self.call("claim", request, on_response)

    def put_and_read(self, leased: LeasedExecution, values: tuple[bytes, ...] = (b"first", b"last")) -> None:
        """Puts the values under a key of this lease, one after another, and then checks that a read finds the last."""
        key, keep_ms = f"put/{leased.execution}/{leased.token}", KEEP_MS[-1]
        until_ms = self._cluster_ms() + keep_ms
        request = dedup_pb2.CompleteRequest(key=key, result=values[0], put={"request_id": values[0].decode()})
        request.put.keep.FromMilliseconds(keep_ms)

        def on_put(found: CallResult) -> None:
            if found.response is None:
                if found.error is not None:
                    self._refused(found.error, DisksNearlyFull)
            elif values[1:]:
                self.put_and_read(leased, values[1:])
            else:
                self._ledger.keys.confirm(key, Done(0, values[0], self._cluster_ms(), until_ms))
                self.call("claim", dedup_pb2.ClaimRequest(key=key, read_only=True), on_read)

        def on_read(found: CallResult) -> None:
            if found.response is not None:
                self._ledger.count("put keys read")
                self._check_claim(self._ledger.keys.done.get(key), leased, key, found.response)

        self.call("complete", request, on_put)

    def write_and_read(self, leased: LeasedExecution) -> None:
        """Puts a key twice, and completes a set with it. Neither a late copy nor a stale put may then change it."""
        key, keep_ms = f"written/{leased.execution}/{leased.token}", KEEP_MS[-1]
        until_ms, of_set = self._cluster_ms() + keep_ms, {"set_name": key, "keep": {"seconds": keep_ms // 1_000}}
        put = {"action": "KEY_ACTION_PUT", "key": key, **of_set}
        expect = {"action": "KEY_ACTION_EXPECT", "size": 1, **of_set}
        # The executions of a lease share its token, but each is a writer of its own.
        first = dedup_pb2.WriteKeysRequest(writer=leased.execution, writes=[expect, put | {"value": b"first"}])
        last = dedup_pb2.WriteKeysRequest(writer=leased.execution, sequence=2, writes=[put | {"value": b"last"}])
        stale = put | {"value": b"stale", "if_version": 0}
        left = [first, last, first, dedup_pb2.WriteKeysRequest(writer=leased.execution, sequence=3, writes=[stale])]

        def on_written(found: CallResult) -> None:
            if found.response is None:
                if found.error is not None:
                    self._refused(found.error, DisksNearlyFull)
            elif self._cluster_ms() < until_ms and found.response.sets[-1].completed_by != key:
                raise Violation(f"the set {key} is {found.response}")
            elif left:
                self.call("write_keys", left.pop(0), on_written)
            else:
                self.call("get_keys", dedup_pb2.GetKeysRequest(keys=[{"key": key}]), on_read)

        def on_read(found: CallResult) -> None:
            if found.response is not None and self._cluster_ms() < until_ms:
                self._ledger.count("written keys read")
                if [one.value for one in found.response.values] != [b"last"]:
                    raise Violation(f"the key {key} is {found.response}")

        self.call("write_keys", left.pop(0), on_written)

    def _check_claim(
        self, known: Done | None, leased: LeasedExecution, key: str, response: dedup_pb2.ClaimResponse
    ) -> None:
        if known is None or known.until_ms <= self._cluster_ms():
            return
        if response.claimed or not response.completed or response.result != known.result:
            raise Violation(f"key {key} was completed by {known.token}, but {leased.token} got {response}")

    def _complete(self, leased: LeasedExecution, key: str, keep_ms: int, then: Callable[[bool], None]) -> None:
        result = f"{key} by {leased.token}".encode()
        until_ms = self._cluster_ms() + keep_ms

        def on_response(found: CallResult) -> None:
            if found.response is not None:
                self._ledger.count("keys done")
                self._ledger.keys.confirm(key, Done(leased.token, result, self._cluster_ms(), until_ms))
            elif found.error is not None:
                self._refused(found.error, KeyNotOwned)
            then(found.response is not None)

        request = dedup_pb2.CompleteRequest(key=key, token=leased.token, result=result)
        self.call("complete", request, on_response)

    def _refused(self, error: RaftschedError, expected: type[RaftschedError]) -> None:
        if isinstance(error, expected):
            self._ledger.count(f"keys refused {error.reason}")
        elif error.code.name not in ("UNAVAILABLE", "RESOURCE_EXHAUSTED", "DEADLINE_EXCEEDED"):
            raise Violation(f"a key was refused: {error!r}")

    # --- results ----------------------------------------------------------------------------------------------------

    def read_upstream(self, leased: LeasedExecution) -> None:
        """Reads the result of a random upstream execution, and checks that this execution could have returned it."""
        execution = self._rng.choice(leased.upstreams)
        request = execution_pb2.GetResultRequest(execution_id=execution, read=job_pb2.ReadOptions(linearizable=True))

        def on_response(found: CallResult) -> None:
            if isinstance(found.error, ResultRemoved):
                self._ledger.archive.check_removed_result(execution, self._ledger.results.get(execution))
            elif isinstance(found.error, ExecutionNotFound):
                is_deleted = any(record.is_delete_asked for record in self._ledger.jobs.values())
                if execution not in self._ledger.archive.executions and not is_deleted:
                    raise Violation(f"execution {execution}, upstream of {leased.execution}, is not there")
            elif isinstance(found.error, NoResult):
                self._ledger.count("upstreams without a result")
            elif found.response is not None:
                self._ledger.count("results read")
                result = found.response.result.decode()
                if not is_result_of(result, execution):
                    raise Violation(f"execution {execution} has the result {result!r}")
                self._ledger.results_read[execution] = result

        self.call("result", request, on_response)


def result_of(execution: int, token: int) -> str:
    """Returns the result of a successful attempt. Executions with even ids return an empty result."""
    # The store keeps these sizes in an execution block, apart from it, and in several pieces.
    size = (0, 63, 64, 0, 900, 0, 4_500)[execution % 7]
    return f"{execution} under {token}".ljust(size, ".") if execution % 2 else ""


def is_result_of(result: str, execution: int) -> bool:
    """Whether some attempt of the execution could have returned `result`."""
    return result.startswith(f"{execution} under ") if execution % 2 else not result
