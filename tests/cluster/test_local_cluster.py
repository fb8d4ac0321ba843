"""One application behaves the same, and stores the same results, on a real node and on a LocalCluster."""

import asyncio
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

from raftsched.client import (
    CatchUpPolicy,
    Context,
    DependencyRule,
    ExecutionState,
    JobSpec,
    Node,
    OverlapPolicy,
    PermanentError,
    RaftschedError,
    RetryPolicy,
    Snooze,
    SyncClient,
    Worker,
    current_context,
)
from raftsched.testing import LocalCluster
from tests.cluster.harness import Cluster
from tests.waiting import until

SOON = timedelta(milliseconds=20)
RETRY = RetryPolicy(max_attempts=3, initial_backoff=SOON)
EXECUTIONS = 11
ENDED = (ExecutionState.SUCCEEDED, ExecutionState.DEAD_LETTER)


class Scenario:
    """An application that uses many features. The constructor sends its jobs."""

    def __init__(self, addresses: list[str] | None) -> None:
        self.app = app = Worker(addresses, name="worker")
        self.client = client = SyncClient(addresses)
        self.seen: list[tuple[str, int, str]] = []
        app.middleware(self._note)

        @app.task(name="child")
        async def child(number: int) -> int:
            return 2 * number

        @app.task(name="flaky", retry=RETRY)
        def flaky() -> dict[str, Any]:
            context = current_context()
            with context.dedup() as once:
                if not once.done:
                    child.using(delay=SOON).send(21)
            context.progress(context.attempt, total=3)
            print("attempt", context.attempt)
            if context.attempt < 3:
                raise ConnectionError("down")
            return {"done": once.done, "last": context.last_progress and context.last_progress.value}

        @app.handler("poll")
        def poll(_context: Context) -> None:
            if ("poll", 1, "Snooze") not in self.seen:
                raise Snooze(SOON)

        @app.handler("refuse")
        def refuse(_context: Context) -> None:
            raise PermanentError("never")

        @app.handler("sum")
        async def total(context: Context) -> int:
            return sum([int(await context.aget_upstream_result(step)) for step in "ab"])

        app.handler("echo", inline=True)(lambda _context, payload: payload)
        app.handler("odd")(lambda _context: object())
        app.handler("cleanup")(lambda context: sorted(upstream.state for upstream in context.all_upstreams))

        flaky.send()
        client.create("poll", name="poll")
        client.create("odd")
        client.create(
            "echo", payload="tick", every=1, max_runs=2, overlap=OverlapPolicy.ALLOW, catch_up=CatchUpPolicy.ALL
        )
        client.cancel(client.create("echo", payload="cancelled", delay=60).id)
        client.create_workflow(
            [
                Node("a", JobSpec("echo", payload=1)),
                Node("b", JobSpec("echo", payload=2)),
                Node("sum", JobSpec("sum"), depends_on=["a", "b"]),
                Node("refuse", JobSpec("refuse"), depends_on=["sum"]),
                Node("never", JobSpec("echo", payload=3), depends_on=["refuse"]),
                Node("cleanup", JobSpec("cleanup"), depends_on=["refuse"], rule=DependencyRule.ALL_DONE),
            ]
        )
        self.refusals = [*map(self._refusal, ({"name": "poll"}, {"cron": "61 * * * *"}, {"payload": bytes(5 << 20)}))]

    def _note(self, context: Context) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            self.seen.append((context.handler, context.attempt, type(error).__name__))
            raise
        self.seen.append((context.handler, context.attempt, ""))

    def _refusal(self, settings: dict[str, Any]) -> tuple[object, ...]:
        try:
            self.client.create("echo", **settings)
        except RaftschedError as error:
            return type(error), error.field, error.reason, error.code
        raise AssertionError(f"{[*settings]} was not refused")

    def has_ended(self) -> bool:
        return sum(execution.state in ENDED for execution in self.client.find_executions()) == EXECUTIONS

    def facts(self) -> list[object]:
        """Returns all observed behaviour and stored results, except for ids and times."""
        client = self.client
        jobs = [(job.handler, job.payload, job.state, job.retry) for job in client.list(linearizable=True)]
        executions = []
        for execution in (client.get_execution(listed.id) for listed in client.find_executions()):
            result = client.get_result(execution.id) if execution.state is ExecutionState.SUCCEEDED else b""
            attempts = [(one.outcome, one.worker, one.error_class, one.error, one.output) for one in execution.attempts]
            executions.append((execution.handler, execution.state, result, execution.lost_leases, attempts))
        return [self.refusals, sorted(self.seen), sorted(jobs, key=repr), sorted(executions)]


async def test_a_local_cluster_behaves_like_a_real_node(tmp_path: Path) -> None:
    node = Cluster(tmp_path / "cluster", nodes=1, session_ttl_ms=60_000)
    try:
        real = Scenario([*node.start().addresses.values()])
        with real.client, real.app.client:
            serving = asyncio.create_task(real.app.serve())
            await asyncio.to_thread(until, real.has_ended, "all executions have ended")
            real.app.stop()
            await serving
            expected = real.facts()
    finally:
        node.close()

    with LocalCluster(raise_errors=False) as cluster:
        local = Scenario(None)
        with local.client, local.app.client:
            cluster.add_worker(local.app)
            await cluster.aadvance(5)
            assert local.has_ended()
            assert local.facts() == expected
