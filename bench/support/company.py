"""The load of `bench.year`: a small company's application, worker and operator, and the in-process node that they use.

Every cycle of the load divides 30 days, so that all months have the same load.
"""

import random
from contextlib import AsyncExitStack
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from raftsched.client import (
    Calendar,
    CatchUpPolicy,
    Client,
    JobSpec,
    Node,
    OverlapPolicy,
    Retention,
    RetryPolicy,
    WorkflowSpec,
)
from raftsched.client.transport import stand_in
from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import HOUR_MS
from raftsched.model.retention import RetentionSettings
from raftsched.state.results import Leased, Rejected
from raftsched.store import id_columns
from raftsched.testing.channel import LocalChannel
from raftsched.testing.node import ADDRESS, LocalNode

START = datetime(2030, 1, 1, tzinfo=UTC)
START_MS = int(START.timestamp()) * 1_000
OFFICE_HOURS = range(9, 17)
TASKS_PER_HOUR = 150
# The shares of attempts that fail and may be retried, and that become dead letters at once.
FAILING, FAILING_PERMANENTLY = 0.02, 0.003
_DAY = timedelta(days=1)
_QUEUES = ("default", "mail")
_TIMEOUT_S = 600.0
# The leader takes a long step of its clock for a freeze, and renews all sessions. So only short steps end a session.
_SESSION_TTL_MS, _SHORT_STEP_MS = 10_000, 500


class Company:
    """Drives one node, hour by hour."""

    node: LocalNode
    _client: Client

    def __init__(self, directory: Path, retention: RetentionSettings) -> None:
        # The executions that the worker has reported as succeeded, or as failed permanently.
        self.ended = 0
        self._directory = directory
        self._retention = retention
        self._rng = random.Random(0)
        # Closes the node and its client. None while the node is down.
        self._running: AsyncExitStack | None = None
        # The worker's session, or 0 if the worker must connect first.
        self._session = 0

    async def run_hour(self, now_ms: int) -> None:
        day, hour = divmod((now_ms - START_MS) // HOUR_MS, 24)
        self.node.move_to(now_ms)
        if hour == 8 and day % 3 == 0:
            await self._client.apply(_release(day // 3), application="shop", prune=True)
        if hour in OFFICE_HOURS:
            await self._send_tasks(day)
        if hour == 12:
            await self._operate(day)
        self.node.core.quiesce()
        await self._work(day, hour)

    async def stop(self) -> None:
        if self._running is not None:
            await self._running.aclose()
            del self.node, self._client
        self._running, self._session = None, 0

    async def start(self, now_ms: int) -> None:
        self.node, self._running = LocalNode(self._directory, now_ms, self._retention), AsyncExitStack()
        self._running.callback(self.node.core.close)
        self._running.callback(self.node.core.machine.commit)
        self._running.enter_context(stand_in.serving(stand_in.StandIn(lambda: LocalChannel(self.node), _TIMEOUT_S, "")))
        self._client = await self._running.enter_async_context(Client([ADDRESS], timeout_s=_TIMEOUT_S))

    async def _send_tasks(self, day: int) -> None:
        rng = self._rng
        mail = JobSpec("mail.send", queue="mail", labels={"release": str(day // 3)}, retry=RetryPolicy(max_attempts=3))
        kinds = (
            mail,
            replace(mail, delay=_DAY),
            JobSpec("image.resize", retention=Retention(max_age=2 * _DAY)),
            JobSpec("order.charge", tenant=f"customer-{day + rng.randrange(10)}"),
        )
        tasks = rng.choices(kinds, (6, 1, 1, 2), k=TASKS_PER_HOUR)
        await self._client.create_many([replace(one, payload=rng.randbytes(rng.randint(50, 350))) for one in tasks])

    async def _operate(self, day: int) -> None:
        """Makes the day's calls that are neither tasks nor deployments."""
        client, today = self._client, START + day * _DAY
        dead = [one.execution async for one in client.dead_letters()]
        replayed = [one.id for one in dead if one.handler == "order.charge"]
        discarded = [one.id for one in dead if one.id not in replayed]
        for call, ids in ((client.replay, replayed), (client.discard, discarded)):
            if ids:
                await call(ids)
        await client.create_workflow(_chain(JobSpec("import.read", payload=b"malformed" * (day % 3 == 0)), "import", 2))
        await client.cancel((await client.create("trial.end", delay=14 * _DAY)).id)
        if day % 15 == 1:
            await client.pause("report-0")
        elif day % 15 == 4:
            await client.resume("report-0")
        elif day % 15 == 5:
            await client.create_backfill("report-0", today - 5 * _DAY, today)

    async def _work(self, day: int, hour: int) -> None:
        """Runs all ready executions. In the day's last hour, the worker takes a lease and dies."""
        if not self._session:
            opened = command_pb2.OpenSession(worker=f"pod-{day}", queues=_QUEUES, ttl_ms=_SESSION_TTL_MS)
            self._session = (await self._submit(open_session=opened)).session
        lease = command_pb2.Lease(session=self._session, queues=_QUEUES, limit=500, payload_bytes_limit=1 << 20)
        if hour == 23:
            await self._submit(lease=lease)
            for _ in range(2 * _SESSION_TTL_MS // _SHORT_STEP_MS):
                self.node.move_to(self.node.now_ms + _SHORT_STEP_MS)
            assert not self.node.core.machine.sessions, "the dead worker's session has not expired"
            self._session = 0
        while self._session and any(self.node.core.machine.ready_by_queue.values()):
            leased = await self._submit(lease=lease)
            if hour == 10:
                key = f"invoice-{leased.executions[0]}"
                await self._client.claim_key(key, execution_id=leased.executions[0], token=leased.token)
                await self._client.complete_key(key, token=leased.token)
            await self._report(leased)

    async def _report(self, leased: Leased) -> None:
        now_ms, fail, succeeded = self.node.now_ms, command_pb2.Fail(), []
        for number, payload in zip(leased.executions, leased.payloads or [b""] * len(leased.executions), strict=True):
            draw = 0.0 if payload == b"malformed" else self._rng.random()
            if draw < FAILING_PERMANENTLY + FAILING:
                failure = fail.failures.add(token=leased.token, execution=number, started_ms=now_ms, ended_ms=now_ms)
                failure.error, failure.permanent = f"request {number} timed out", draw < FAILING_PERMANENTLY
            else:
                succeeded.append(number)
        self.ended += len(succeeded) + sum(one.permanent for one in fail.failures)
        if fail.failures:
            await self._submit(fail=fail)
        if succeeded:
            ack, ids, times = command_pb2.Ack(), *map(id_columns.pack_ids, (succeeded, [now_ms] * len(succeeded)))
            results = [b'{"id": %d}' % number for number in succeeded]
            ack.blocks.add(token=leased.token, executions=ids, started_ms=times, ended_ms=times, results=results)
            await self._submit(ack=ack)

    async def _submit(self, **command: Any) -> Any:
        result = await self.node.core.submit(command_pb2.Command(**command))
        if isinstance(result, Rejected):
            raise result.error
        return result


def _release(number: int) -> list[JobSpec | WorkflowSpec | Calendar]:
    """Returns the resources of a deployment. Applying them updates, replaces and prunes some of the one before."""
    holidays = [(START + 15 * ahead * _DAY).date() for ahead in range(number // 5, number // 5 + 6)]
    sync = JobSpec("stock.sync", cron="0 * * * *")
    report = JobSpec("report.build", cron="0 6 * * *", time_zone="Europe/Berlin", calendars=["holidays"])
    return [
        Calendar("holidays", dates=holidays),
        *(replace(sync, name=f"sync-{one}") for one in range(17)),
        replace(sync, name="probe", retention=Retention(max_executions=50)),
        replace(sync, name="prices", start_deadline=timedelta(minutes=10)),
        replace(
            sync,
            name="ledger",
            overlap=OverlapPolicy.QUEUE,
            catch_up=CatchUpPolicy.ALL,
            labels={"release": str(number)},
        ),
        *(replace(report, name=f"report-{one}") for one in range(30)),
        JobSpec(f"campaign.{number}", name=f"campaign-{number}", cron="0 10 * * *"),
        JobSpec("schema.migrate", name=f"migration-{number}", delay=timedelta(0)),
        WorkflowSpec("etl", _chain(JobSpec("etl.extract", cron="0 2 * * *"), "etl", 2 + number % 2)),
    ]


def _chain(root: JobSpec, name: str, later_steps: int) -> list[Node]:
    later = [Node(f"step{at + 1}", JobSpec(f"{name}.step"), depends_on=[f"step{at}"]) for at in range(later_steps)]
    return [Node("step0", root), *later]
