"""Checks availability while links are half dead: they lose packets, drop large ones, black out, or deliver late.

A majority of the nodes, the application and the worker "near" can always talk, except during a blackout of 4 s. So
sends must resume within 5 s, and that worker's long job must not be stopped.
"""

import asyncio
import itertools
import random
from collections.abc import Callable
from functools import partial
from pathlib import Path

from google.protobuf.message import Message

from raftsched import Context
from raftsched.api.health.nodes import node_problems
from raftsched.model.errors import Code
from raftsched.v1 import apply_pb2, job_pb2, limit_pb2
from tests.sim.actors.sdk_worker import StartWorker, sdk_workers
from tests.sim.lost_contact import healthy_cluster
from tests.sim.simulation import Simulation
from tests.sim.world.calls import CallResult
from tests.sim.world.timeline import SECOND_US, Violation

LONGEST_GAP_S = 5.0
_APPLICATION = 900
_ATTEMPT_S, _PAUSE_S, _SEND_EVERY_S = 1.0, 0.1, 0.4
_RETRYABLE = Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED
_LARGE = bytes(4_000)


class Application:
    """Makes calls as the SDKs do: an attempt without a response is repeated on the next node, and not taken back."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation, self._timeline, self._network = simulation, simulation.timeline, simulation.network
        self._tags = itertools.count(1)
        # The position of the node for the next attempt.
        self.position = 0

    def call(self, method: str, request: Message, then: Callable[[CallResult], None]) -> None:
        request.request_id = request.request_id or f"auto.{next(self._tags):032x}.{0:032x}"
        node = self._simulation.nodes[self.position % len(self._simulation.nodes)]
        connection, is_open = self._network.open(_APPLICATION, node.number), [True]

        def end(found: CallResult) -> None:
            if is_open and is_open.pop():
                if found.response is not None or (found.error and found.error.code not in _RETRYABLE):
                    connection.break_off()
                    then(found)
                else:
                    self.position = self._simulation.nodes.index(node) + 1
                    self._timeline.after(int(_PAUSE_S * SECOND_US), partial(self.call, method, request, then))

        def serve(data: bytes) -> None:
            respond = partial(connection.send, node.number)
            node.serve(method, type(request).FromString(data), node.loop.time() + _ATTEMPT_S, respond)

        connection.listen(node.number, serve, lambda: None)
        connection.listen(_APPLICATION, end, lambda: None)
        connection.send(_APPLICATION, request.SerializeToString())
        self._timeline.after(int(_ATTEMPT_S * SECOND_US), partial(end, CallResult()))

    def result(self, method: str, request: Message) -> CallResult:
        found: list[CallResult] = []
        self.call(method, request, found.append)
        self._simulation.until(10 * SECOND_US, lambda: found, f"a response to {method}")
        return found[0]


class HalfDeadLinks:
    """Each public method plays one fault, and raises Violation."""

    def __init__(self, simulation: Simulation, start_worker: StartWorker, rng: random.Random) -> None:
        self._simulation, self._start_worker, self._rng = simulation, start_worker, rng
        self._timeline, self._network = simulation.timeline, simulation.network
        self._application = Application(simulation)
        self._nodes = [node.number for node in simulation.nodes]
        self._accepted_s, self._longest_gap_s, self._payload = self._timeline.now_s, 0.0, b""
        # The workers on which each long job and each report has started, and whether a long job has been stopped.
        self._starts: dict[str, list[str]] = {"long": [], "report": []}
        self._was_stopped, self._is_sending = False, True
        self._parties = [*self._nodes, _APPLICATION, self._add_worker("near", ["default", "near"])]
        self._application.result("create", _send("long", queue="near"))
        simulation.until(10 * SECOND_US, lambda: self._starts["long"], "the long job has started")
        self._send_next(None)
        self._run(rng.uniform(1, 4))

    def lossy_leader(self) -> None:
        leader = self._leader()
        # The acknowledgement of a packet may be lost too, so 30 % of loss fail half of the transmissions.
        self._network.loss = dict.fromkeys(self._links_of(leader), 0.5)
        self._run(12)
        if self._leader() == leader:
            raise Violation("the leader has stayed, although its links lose packets")

    def lossy_follower(self) -> None:
        leader = self._leader()
        self._network.loss = dict.fromkeys(self._links_of(self._followers()[0]), 0.5)
        self._run(12)
        if self._leader() != leader:
            raise Violation("a well-connected leader has been replaced")

    def blackout(self) -> None:
        self._network.loss = dict.fromkeys(itertools.permutations(self._parties, 2), 1.0)
        self._run(4)
        self._network.deliver_all_packets()
        self._accepted_s = self._timeline.now_s
        self._simulation.until(2 * SECOND_US, self._simulation.leader, "a leader after the blackout")

    def leader_drops_large_packets(self) -> None:
        self._payload = _LARGE
        self._network.drop_large_packets(self._links_of(self._leader()))
        self._run(12)

    def dead_link_between_followers(self) -> None:
        one, other = self._followers()[:2]
        if self._rng.random() < 0.5:
            self._network.cut([(one, other)])
        else:
            self._network.drop_large_packets([(one, other)])
        self._run(12)
        for node in self._simulation.nodes:
            if not any(node_problems(node.live.engine.view())):
                raise Violation(f"node {node.number} finds no problem, although a link between followers is dead")

    def results_never_arrive(self) -> None:
        """A worker behind a wrong MTU gets a job, and only then is there another worker for it."""
        self._network.drop_large_packets(self._links_of(self._add_worker("far", ["reports"])))
        self._application.result("create", _send("report", queue="reports"))
        self._simulation.until(10 * SECOND_US, lambda: self._starts["report"], "the report has started")
        self._add_worker("other", ["reports"])
        self._run(45)
        if self._starts["report"] != ["far", "other"]:
            raise Violation(f"an undeliverable result has not led to a run elsewhere: {self._starts['report']}")

    def late_requests(self) -> None:
        """Calls that change nothing are answered by their retries, and their first attempts arrive much later."""
        limit = limit_pb2.Limit(scope="LIMIT_SCOPE_QUEUE", name="q", concurrency=1)
        name, node = job_pb2.JobName(name="nightly"), self._followers()[0]
        calls = self._application
        calls.result("Apply", apply_pb2.ApplyRequest(limits=[limit]))
        self._network.cuts.add((_APPLICATION, node))
        for method, request in (
            ("Apply", apply_pb2.ApplyRequest(limits=[limit])),
            ("delete_limit", limit_pb2.DeleteLimitRequest(scope=limit.scope, name="absent")),
            ("pause", job_pb2.PauseJobRequest(name=name)),
        ):
            calls.position = self._nodes.index(node)
            calls.result(method, request)
        limit.concurrency = 2
        absent = limit_pb2.Limit(scope=limit.scope, name="absent", concurrency=2)
        nightly = job_pb2.Job(name="nightly", handler="short", cron={"expression": "0 3 * * *"})
        wanted = apply_pb2.ApplyRequest(limits=[limit, absent], jobs=[nightly])
        calls.result("Apply", wanted)
        self._network.heal()
        self._run(5)
        wanted.ClearField("request_id")
        outcomes = {one.outcome for one in calls.result("Apply", wanted).response.results}
        read = job_pb2.GetJobRequest(name=name, read=job_pb2.ReadOptions(linearizable=True))
        found: list[CallResult] = []
        self._simulation.nodes[0].serve("get", read, self._simulation.nodes[0].loop.time() + _ATTEMPT_S, found.append)
        self._simulation.until(SECOND_US, lambda: found, "the job is read")
        if outcomes != {apply_pb2.ENSURE_OUTCOME_UNCHANGED} or found[0].response.job.state == job_pb2.JOB_STATE_PAUSED:
            raise Violation("an abandoned attempt has undone a later call")

    def check(self) -> None:
        """Ends the fault, and checks what holds for all of them."""
        self._run(5)
        self._network.deliver_all_packets()
        self._network.heal()
        gap_s = max(self._longest_gap_s, self._timeline.now_s - self._accepted_s)
        if gap_s > LONGEST_GAP_S:
            raise Violation(f"no send was accepted for {gap_s:.1f} s")
        self._is_sending = False
        self._run(12)
        if self._was_stopped or len(self._starts["long"]) > 1:
            raise Violation("the long job of a well-connected worker was stopped")
        views = [node.live.engine.view() for node in self._simulation.nodes]
        if problems := [one.summary for view in views for one in node_problems(view)]:
            raise Violation(f"problems remain after the fault: {problems}")

    def _add_worker(self, name: str, queues: list[str]) -> int:
        async def long(_context: Context, _payload: bytes) -> None:
            self._starts["long"].append(name)
            try:
                await asyncio.Event().wait()
            finally:
                self._was_stopped = True

        async def report(_context: Context, _payload: bytes) -> bytes:
            self._starts["report"].append(name)
            return _LARGE

        async def short(_context: Context, _payload: bytes) -> None:
            await asyncio.sleep(0.01)

        return self._start_worker(4, queues, {"long": long, "report": report, "short": short}).number

    def _send_next(self, found: CallResult | None) -> None:
        if found and found.error:
            raise Violation(f"a send was refused: {found.error}")
        now_s = self._timeline.now_s
        self._accepted_s, self._longest_gap_s = now_s, max(self._longest_gap_s, now_s - self._accepted_s)
        send = partial(self._application.call, "create", _send("short", payload=self._payload), self._send_next)
        if self._is_sending:
            self._timeline.after(int(_SEND_EVERY_S * SECOND_US), send)

    def _run(self, seconds: float) -> None:
        self._timeline.run_until(self._timeline.now_us + int(seconds * SECOND_US))

    def _leader(self) -> int:
        self._simulation.until(5 * SECOND_US, self._simulation.leader, "a leader")
        leader = self._simulation.leader()
        assert leader is not None
        return leader.number

    def _followers(self) -> list[int]:
        leader = self._leader()
        return self._rng.sample([node for node in self._nodes if node != leader], len(self._nodes) - 1)

    def _links_of(self, party: int) -> list[tuple[int, int]]:
        return [pair for other in self._parties if other != party for pair in ((party, other), (other, party))]


def _send(handler: str, **settings: object) -> job_pb2.CreateJobRequest:
    return job_pb2.CreateJobRequest(job=job_pb2.Job(handler=handler, delay={}, **settings))


FAULTS = [name for name in vars(HalfDeadLinks) if not name.startswith("_") and name != "check"]


def run_half_dead_links(fault: str, seed: int, directory: Path) -> str:
    """Returns the digest of the run's events. Even seeds have five nodes. Raises Violation."""
    with healthy_cluster(seed, directory, nodes=3 if seed % 2 else 5) as simulation, sdk_workers(simulation) as start:
        scenario = HalfDeadLinks(simulation, start, random.Random(f"half dead {seed}"))
        getattr(scenario, fault)()
        scenario.check()
        return simulation.timeline.digest
