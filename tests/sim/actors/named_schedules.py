"""Simulated clients that save, pause, remove, list and refresh named schedules.

Each client owns the names under its number, and repeats a request until it is confirmed. So it knows exactly what the
cluster must have, although late copies of its requests and the other clients' refreshes race with its changes.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from google.protobuf.message import Message

from raftsched.model.limits import DAY_MS
from raftsched.v1 import job_pb2
from tests.sim.actors.client import NoResponse, SimClient
from tests.sim.actors.handlers import max_attempts
from tests.sim.checks.schedule_watch import EVERY_MS, Life, ScheduleWatch, Window
from tests.sim.world.timeline import WALL_START_MS, Violation

_HANDLERS = ("quick", "slow", "flaky", "broken", "snoozing")
_NAMES = ("7/a", "7/b", "70/a", "7/date")
# It has a `max_runs`.
_COURSE = "7/course"
# All of these have a tick every EVERY_MS.
_TIMINGS: tuple[dict[str, Any], ...] = (
    {"cron": {"expression": "*/2 * * * * *"}},
    {"cron": {"expression": "0-58/2 * * * * *"}},
    {"cron": {"expression": "*/2 * * * * *", "time_zone": "Asia/Tokyo"}},
    {"interval": {"every": timedelta(milliseconds=EVERY_MS), "start": {"seconds": WALL_START_MS // 10**9 * 10**5}}},
)
_CURRENT = job_pb2.ReadOptions(linearizable=True)


@dataclass(slots=True)
class _Row:
    """A schedule as its client has saved it last."""

    life: Life
    job: job_pb2.Job


class ScheduleClient(SimClient):
    """Checks each response, and the cluster's list, against the schedules that it has saved."""

    def __init__(self, number: int, *, watch: ScheduleWatch, **parts: Any) -> None:
        super().__init__(number, **parts)
        self._watch = watch
        self._handlers = self._rng.sample(_HANDLERS, 2)
        # By handler and name.
        self._rows: dict[tuple[str, str], _Row] = {}
        # The removed schedules whose last run has yet to save them again.
        self._removed: dict[tuple[str, str], Life] = {}
        # Each confirmed request, with the values of `existed` that it got.
        self._confirmed: list[tuple[Message, list[bool]]] = []

    async def _run(self) -> None:
        calls: list[Callable[[], Awaitable[None]]] = [*[self._change_one] * 4, self._repeat_request]
        calls += self._change_many, self._change_many, self._remove_prefix, self._refresh, self._check_list
        while self.is_open:
            await asyncio.sleep(self._rng.uniform(0.0, self._rng.choice((0.05, 2.0))))
            if self._rng.random() < 0.1:
                await self._change_queue()
            await self._rng.choice(calls)()
            await self._save_as_removed_run()
        await self._check_list()
        self.has_ended = True

    async def _change_one(self) -> None:
        await self._change(1)

    async def _change_many(self) -> None:
        await self._change(self._rng.randint(2, 6))
        self._ledger.count("batches")

    async def _change_queue(self) -> None:
        """Moves a schedule to a queue without workers, and back. A run that stayed there would never end."""
        if not self._rows:
            return
        (handler, name), row = self._rng.choice([*self._rows.items()])
        for queue in ("unserved", ""):
            request = self._new_request()
            request.changes.add(handler=handler, name=f"{self.number}/{name}", save=row.job).save.queue = queue
            await self._confirm(request, Window(), [True])
            await asyncio.sleep(self._rng.uniform(0.0, 3.0) if queue else 0)
        self._ledger.count("changes of queue")

    async def _save_as_removed_run(self) -> None:
        """Lets the last run of a removed schedule save it again. That works only once retention has removed the run."""
        if not (self._removed and self._watch.began_at_level_9):
            return
        (handler, name), life = self._removed.popitem()
        if not life.last_run or (handler, name) in self._rows:
            return
        request = self._new_request()
        change = request.changes.add(handler=handler, name=f"{self.number}/{name}", saved_by_execution_id=life.last_run)
        change.save.run_at.FromMilliseconds(self._timeline.true_ms + DAY_MS)
        await self._confirm(request, Window(), [False])
        request = self._new_request()
        request.changes.add(handler=handler, name=change.name, remove=True)
        is_revived = (await self._insist("ChangeSchedules", request)).results[0].existed
        if is_revived and life.last_run not in self._ledger.archive.executions:
            raise Violation(f"execution {life.last_run} has revived {life.name}")
        self._ledger.count("saves by removed runs")

    async def _change(self, count: int) -> None:
        request, window = self._new_request(), Window(self._cluster_ms())
        existed, dated, replaced = [], {}, []
        for _ in range(count):
            at = self._rng.choice(self._handlers), self._rng.choice((*_NAMES, _COURSE))
            existed.append((former := self._rows.get(at)) is not None)
            request.changes.append(change := self._draw_change(at, window))
            if change.save.HasField("run_at"):
                dated[at] = self._rows[at].life, change.save.run_at.ToMilliseconds()
                if former and former.job.run_at != change.save.run_at:
                    request.changes[-1].saved_by_execution_id = 0
                    replaced.append((former.life, former.job.payload.decode()))
        response = await self._confirm(request, window, existed)
        self._record_confirmation(response.index, "changes")
        for life, date_ms in dated.values():
            life.promised_ms = date_ms
        for life, payload in replaced:
            life.replaced.add(payload)
        for life in self._watch.lives.values():
            life.stops_retries |= life.removed is window

    def _draw_change(self, at: tuple[str, str], window: Window) -> job_pb2.ScheduleChange:
        """Returns a change, and makes it in `_rows`."""
        rng, change = self._rng, job_pb2.ScheduleChange(handler=at[0], name=f"{self.number}/{at[1]}")
        if (chance := rng.random()) < 0.2:
            change.remove = True
            if row := self._rows.pop(at, None):
                row.life.removed, self._removed[at] = window, row.life
            return change
        if saves := chance > 0.4:
            change.save.CopyFrom(job := self._draw_save(at, window))
            change.task_version = str(job.priority)
            change.own_settings.append("tenant")
        if not saves or rng.random() < 0.3:
            change.paused = rng.random() < 0.4
            if (row := self._rows.get(at)) and change.paused and not row.life.is_paused:
                row.life.pauses.append((window, Window()))
            elif row and row.life.is_paused and not change.paused:
                row.life.pauses[-1] = row.life.pauses[-1][0], window
        return change

    def _draw_save(self, at: tuple[str, str], window: Window) -> job_pb2.Job:
        rng, (handler, name), lives = self._rng, at, self._watch.lives
        if (row := self._rows.get(at)) and rng.random() < 0.3:
            return row.job
        recurs = name != _NAMES[-1]
        life = row.life if row else Life(f"s{len(lives)}", f"{handler}@{self.number}/{name}", recurs, False, window)
        catches_up = recurs and handler == "quick"
        life.runs_in_turn = catches_up and name == _NAMES[0]
        life.runs_all = catches_up and not life.runs_in_turn
        job = self._task(handler)
        job.tenant = rng.choice(("a", "b"))
        if recurs:
            job.MergeFrom(job_pb2.Job(**rng.choice(_TIMINGS)))
            # The cluster refuses new arguments while many executions need the old ones.
            version = 0 if life.runs_all else rng.randrange(100)
        else:
            # No date comes twice, since each is later than the one before.
            last_ms = row.job.run_at.ToMilliseconds() if row else 0
            version = max(last_ms + 1, self._timeline.true_ms + rng.randint(0, 4_000))
            job.run_at.FromMilliseconds(version)
        if name == _COURSE:
            job.max_runs = rng.randint(1, 4)
            life.most_runs = max(life.most_runs, job.max_runs)
        if catches_up:
            job.catch_up = job_pb2.CATCH_UP_POLICY_ALL
        if life.runs_all:
            job.overlap = job_pb2.OVERLAP_POLICY_ALLOW
        job.payload = f"{life.key}/{version}".encode()
        lives[life.key], self._rows[at] = life, _Row(life, job)
        return job

    def _task(self, handler: str) -> job_pb2.Job:
        """Returns the settings of a random version of the task."""
        return job_pb2.Job(
            handler=handler, priority=self._rng.randrange(3), retry={"max_attempts": max_attempts(handler)}
        )

    async def _remove_prefix(self) -> None:
        handler, prefix = self._rng.choice(self._handlers), self._rng.choice(("7/", "70/"))
        lives = [self._rows.pop(at).life for at in [*self._rows] if at[0] == handler and at[1].startswith(prefix)]
        request, window = self._new_request(), Window(self._cluster_ms())
        request.changes.add(handler=handler, name=f"{self.number}/{prefix}", remove_all=True)
        (result,) = (await self._confirm(request, window, [bool(lives)])).results
        if (result.removed, result.next_page_token) != (len(lives), ""):
            raise Violation(f"the removal of {prefix} has another result than {len(lives)} schedules: {result}")
        for life in lives:
            life.removed, life.stops_retries = window, True
        self._ledger.count("removals by prefix" if lives else "removals of nothing")

    async def _refresh(self) -> None:
        """Refreshes the schedules of all clients, which changes only their priority."""
        job = self._task(self._rng.choice(_HANDLERS))
        task = job_pb2.TaskSettings(job=job, version=str(job.priority))
        response = await self._insist(
            "RefreshSchedules", job_pb2.RefreshSchedulesRequest(task=task, settings=["priority"])
        )
        if response.conflicts:
            raise Violation(f"a refresh has conflicts: {response.conflicts}")
        self._ledger.count("refreshes" if response.changed else "refreshes of nothing")

    async def _repeat_request(self) -> None:
        if self._confirmed:
            request, existed = self._rng.choice(self._confirmed[-self._rng.choice((4, 100)) :])
            _check_existed(await self._insist("ChangeSchedules", request), existed)
            self._ledger.count("repeats")
            await self._check_list()

    async def _check_list(self) -> None:
        found = {}
        for handler in self._handlers:
            request = job_pb2.ListSchedulesRequest(handler=handler, prefix=f"{self.number}/", read=_CURRENT)
            for job in (await self._insist("ListSchedules", request)).jobs:
                found[job.name] = job.payload, job.tenant, job.HasField("pause_time")
        saved = {one.life.name: (one.job.payload, one.job.tenant, one.life.is_paused) for one in self._rows.values()}
        if found != saved:
            raise Violation(f"a confirmed change is undone: the cluster lists {found}, not {saved}")

    def _new_request(self) -> job_pb2.ChangeSchedulesRequest:
        self._requests += 1
        return job_pb2.ChangeSchedulesRequest(request_id=f"{self.number}-{self._requests}")

    async def _confirm(self, request: Message, window: Window, existed: list[bool]) -> Any:
        _check_existed(response := await self._insist("ChangeSchedules", request), existed)
        window.confirmed_ms = self._cluster_ms()
        self._confirmed.append((request, existed))
        return response

    async def _insist(self, method: str, request: Message) -> Any:
        while True:
            try:
                return await self._call(method, request)
            except NoResponse:
                self._ledger.count("calls taken up again")


def _check_existed(response: Any, expected: list[bool]) -> None:
    if (found := [one.existed for one in response.results]) != expected:
        raise Violation(f"a change has another result: its schedules existed {found}, not {expected}")
