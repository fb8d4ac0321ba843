"""A simulated operator who pauses and resumes the queue, and checks of the backlog figures and of `why`."""

import random
from collections.abc import Sequence

from google.protobuf.message import Message

from raftsched.api.explain.context import ExplainContext, reason_of
from raftsched.api.explain.jobs import explain_job
from raftsched.api.explain.periods import explain_period, minute_period
from raftsched.api.explain.queues import explain_queue
from raftsched.api.forecast.load import count_load
from raftsched.model.transitions import ExecutionState
from raftsched.state.machine import Machine
from raftsched.state.queries.audit import retirement
from raftsched.state.queries.executions import get_execution
from raftsched.state.queries.jobs import get_job
from raftsched.store import keys
from raftsched.store.jobs import retirement_flags
from raftsched.v1 import explain_pb2, job_pb2, queue_pb2
from tests.sim.world.calls import CallResult
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import SECOND_US, Timeline, Violation
from tests.unit.state.support.due_entries import due_entries

QUEUE = "default"
_JOBS_PER_CHECK = 4
_REASON_OF_JOB = {
    job_pb2.JOB_STATE_PAUSED: "JOB_PAUSED",
    job_pb2.JOB_STATE_COMPLETED: "COMPLETED",
    job_pb2.JOB_STATE_BLOCKED: "UPSTREAM_UNFINISHED",
    job_pb2.JOB_STATE_UPSTREAM_FAILED: "UPSTREAM_FAILED",
    job_pb2.JOB_STATE_NOT_NEEDED: "NOT_NEEDED",
}


class OnCall:
    """Occasionally pauses the queue while `is_open` is true, and resumes it whenever a node shows the pause."""

    def __init__(self, nodes: Sequence[SimNode], timeline: Timeline, rng: random.Random) -> None:
        self.is_open = True
        self._nodes = nodes
        self._timeline = timeline
        self._rng = rng

    def start(self) -> None:
        self._timeline.after(self._rng.randint(SECOND_US, 4 * SECOND_US), self._act)

    def _act(self) -> None:
        self.start()
        node, request_id = self._rng.choice(self._nodes), str(self._timeline.now_us)
        if not node.is_responsive or node.was_corrupted:
            return
        self._call(node, "Explain", explain_pb2.ExplainRequest(queue=QUEUE))
        if node.live.engine.machine.queues.pauses:
            self._call(node, "ResumeQueue", queue_pb2.ResumeQueueRequest(name=QUEUE, request_id=request_id))
        elif self.is_open and self._rng.random() < 0.15:
            self._call(node, "PauseQueue", queue_pb2.PauseQueueRequest(name=QUEUE, request_id=request_id))

    def _call(self, node: SimNode, method: str, request: Message) -> None:
        def on_response(result: CallResult) -> None:
            self._timeline.note(method, node.number, result.error and result.error.reason, show=method != "Explain")

        node.serve(method, request, self._timeline.now_s + 3, on_response)

    def check(self, machine: Machine) -> None:
        """Compares one node's backlog figures and explanations with its rows. Raises Violation."""
        view, now_ms = machine.view(), machine.now_ms
        overdue = sum(keys.due_ms_of(key) <= now_ms for key, _ in due_entries(view))
        if count_load(view, now_ms, 1).overdue != overdue:
            raise Violation(f"the load does not show the {overdue} that are overdue")
        context = ExplainContext(view, machine, now_ms, "UTC")
        if (reason_of(explain_queue(context, QUEUE)[0]) == "QUEUE_PAUSED") != bool(
            view.entries(view.tables.queue_pauses)
        ):
            raise Violation("the explanation of the queue is wrong about its pause")
        for _ in range(min(_JOBS_PER_CHECK, machine.counters.jobs)):
            self._check_job(context, self._rng.randint(1, machine.counters.jobs))

    def _check_job(self, context: ExplainContext, job_id: int) -> None:
        job = get_job(context.view, job_id)
        if job is None:
            return
        found = explain_job(context, job)
        past = explain_period(context, job, minute_period(context, context.now_ms - self._rng.randrange(120_000)))
        expected = _REASON_OF_JOB.get(job.state)
        # A replaced or pruned job is explained as cancelled, unless its retirement is waiting for it.
        # The removal of a named schedule prunes its job too, but leaves no record of an apply.
        is_pruned = retirement_flags.flag_of(context.view, keys.pack_id(job_id)) == retirement_flags.PRUNED
        if expected not in map(reason_of, found) and (is_pruned or retirement(context.view, job_id)):
            expected = expected and "CANCELLED"
        # A blocked job is not waiting if a root has no run for the tick of the job's newest instance.
        if job.state == job_pb2.JOB_STATE_BLOCKED and any("no run at that time" in one.summary for one in found):
            expected = "UPSTREAM_FAILED"
        if not found or not past or (expected and expected not in map(reason_of, found)):
            raise Violation(f"job {job_id} in state {job.state} is explained as {found}, and its past as {past}")
        for one in (*found, *past):
            if reason_of(one) in ("LIMIT_FULL", "CONCURRENCY_KEY_TAKEN"):
                states = {get_execution(context.view, holder).row.status for holder in one.blocking_execution_ids}
                if not states or states - {ExecutionState.LEASED, ExecutionState.RUNNING}:
                    raise Violation(f"an explanation names the wrong blocking executions: {one}")
