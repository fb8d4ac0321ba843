"""Schedules while workers of several versions start and stop. The tests control the clock, sessions and rounds."""

import asyncio
import logging
import random
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from raftsched.api.apply import rollout
from raftsched.celery.beat.names import CLEANUP, Names
from raftsched.celery.beat.ticks import EntryRegistrar
from raftsched.celery.options import Options
from raftsched.client import (
    AccessMode,
    BulkKind,
    CatchUpPolicy,
    Client,
    ExecutionState,
    InvalidField,
    JobSpec,
    JobState,
    OverlapPolicy,
    PermissionDenied,
    Role,
    Worker,
)
from raftsched.client.tasks.schedules import Registrar
from raftsched.internal.v1.command_pb2 import Command
from raftsched.state.commands.declare_tasks import STOPPED_MAX
from raftsched.state.queries.task_schedules import DORMANT_MAX_MS, GRACE_MS
from raftsched.state.results import SessionOpened
from raftsched.store.jobs import dormancy
from tests.soak import seeds
from tests.unit.api.apply.support import handlers_in
from tests.unit.api.support import START_MS, Api, running_api
from tests.waiting import DEADLINE_S

GRACE_S = GRACE_MS // 1000
EVERY_S = 5
# A name that no user has chosen, like a Django project's default.
DERIVED = "store"
# A version: for each task, the priority of its schedule, or None if it has no schedule.
Code = dict[str, int | None]


def registrar(code: Code, application: str = "shop", **settings: Any) -> Registrar:
    settings = settings or {"every": EVERY_S}
    specs = {
        name: None if kind is None else JobSpec(name, name=name, priority=kind, **settings)
        for name, kind in code.items()
    }
    return Registrar(specs, application, is_unique=application not in ("", DERIVED))


@dataclass(eq=False)
class Running:
    code: Code
    registrar: Registrar
    session: int


class Fleet:
    """The workers of one namespace. `ran` has the handler and the scheduled second of each run."""

    def __init__(self, api: Api, client: Client) -> None:
        self.api, self.core, self.client = api, api.core, client
        self.workers: list[Running] = []
        self.ran: list[tuple[str, int]] = []

    @property
    def now_s(self) -> int:
        return (self.core.now_ms - START_MS) // 1000

    def open_session(self, code: Code, namespace: str = "") -> int:
        opening = {"worker": "w", "queues": ["other"], "ttl_ms": 86_400_000, "namespace": namespace}
        session = self.core.apply_as(SessionOpened, Command(open_session=opening)).session
        self.core.apply(Command(name_handlers={"session": session, "handlers": ["plain", *code]}))
        return session

    async def start(self, code: Code, application: str = "shop", **settings: Any) -> Running:
        worker = Running(code, registrar(code, application, **settings), self.open_session(code))
        await self.run_round(worker)
        self.workers.append(worker)
        return worker

    def stop(self, *workers: Running) -> None:
        for worker in workers:
            self.workers.remove(worker)
            self.core.close_session(worker.session)

    async def run_round(self, worker: Running) -> None:
        self.core.machine.commit()
        await worker.registrar.run_round(self.client, worker.session)

    async def wait(self, seconds: int = GRACE_S) -> None:
        """Lets time pass. Every five seconds the due jobs run, and then each worker has a round."""
        for _ in range(seconds // EVERY_S):
            self.core.now_ms += EVERY_S * 1000
            self.core.apply(Command(tick={"limit": 100}))
            self.core.fire()
            leased = self.core.lease(session := self.core.open_session())
            self.ran += zip(
                handlers_in(leased), [(at - START_MS) // 1000 for at in leased.scheduled_for_ms], strict=True
            )
            self.core.succeed(leased)
            self.core.close_session(session)
            for worker in self.workers:
                await self.run_round(worker)

    async def stored(self) -> dict[str, int]:
        jobs = [job async for job in self.client.list(linearizable=True) if job.pause_note != dormancy.NOTE]
        return {job.name: job.priority for job in jobs if job.state in (JobState.SCHEDULED, JobState.PAUSED)}


@pytest.fixture
async def fleet(tmp_path: Path) -> AsyncIterator[Fleet]:
    async with running_api(tmp_path) as api, Client([api.address]) as client:
        yield Fleet(api, client)


class Model:
    """The rules of docs/rollouts.md for one application. Versions are known by their positions in `versions`."""

    def __init__(self) -> None:
        self.versions: list[Code] = []
        self.workers = Counter[int]()
        # When each version got its first worker, or lost its last.
        self.since_s: dict[int, int] = {}
        self.leader_s = -GRACE_S
        self.jobs: dict[str, int] = {}
        self.paused: set[str] = set()
        self.dormant: dict[str, int] = {}

    def count(self, code: Code, change: int, now_s: int) -> None:
        if code not in self.versions:
            self.versions.append(code)
        version = self.versions.index(code)
        if 0 in (self.workers[version], self.workers[version] + change):
            self.since_s[version] = now_s
        self.workers[version] += change

    def run_round(self, code: Code, now_s: int) -> None:
        is_patient = now_s < max(self.since_s[self.versions.index(code)], self.leader_s) + GRACE_S
        live = [
            one
            for at, one in enumerate(self.versions)
            if is_patient or self.workers[at] or now_s < self.since_s[at] + GRACE_S
        ]
        newer = self.versions[self.versions.index(code) :]
        for name in {*code, *self.jobs, *self.dormant}:
            if code.get(name) and name in self.dormant:
                self.jobs[name] = self.dormant.pop(name)
            having = [one for one in live if one.get(name)]
            if (kind := code.get(name)) and (having[-1] == code or name not in self.jobs):
                self.jobs[name] = kind
            elif not having and name not in self.paused:
                was = self.jobs.pop(name, None) or self.dormant.pop(name, None)
                if was and (name not in code or any(one.get(name) for one in newer)):
                    self.dormant[name] = was


@pytest.mark.suite("long")
@pytest.mark.parametrize("seed", seeds(1, 40))
async def test_generated_rollouts_follow_the_model_and_run_each_tick_once(fleet: Fleet, seed: int) -> None:
    rng, model, due = random.Random(seed), Model(), list[tuple[str, int]]()
    versions = [{name: rng.choice([1, 2, 3, None]) for name in rng.sample("abcd", 3)} for _ in range(4)]

    async def start(code: Code) -> None:
        await fleet.start(code)
        model.count(code, 1, fleet.now_s)
        model.run_round(code, fleet.now_s)

    def stop(*workers: Running) -> None:
        fleet.stop(*workers)
        for worker in workers:
            model.count(worker.code, -1, fleet.now_s)

    async def wait() -> None:
        rng.shuffle(fleet.workers)
        await fleet.wait(EVERY_S)
        due.extend((name, fleet.now_s) for name in model.jobs.keys() - model.paused)
        for worker in fleet.workers:
            model.run_round(worker.code, fleet.now_s)

    for action in rng.choices(["start", "stop", "lose", "elect", "pause", "wait"], [4, 4, 1, 1, 1, 12], k=60):
        if action == "start":
            await start(rng.choice(versions))
        elif action == "stop" and fleet.workers:
            stop(rng.choice(fleet.workers))
        elif action == "lose" and fleet.workers:
            stop(worker := rng.choice(fleet.workers))
            worker.session = fleet.open_session(worker.code)
            fleet.workers.append(worker)
            await fleet.run_round(worker)
            model.count(worker.code, 1, fleet.now_s)
            model.run_round(worker.code, fleet.now_s)
        elif action == "elect":
            fleet.core.apply(Command(leader_started={"session_grace_ms": 1}))
            model.leader_s = fleet.now_s
        elif action == "pause" and "a" in model.jobs:
            await (fleet.client.resume if model.paused else fleet.client.pause)("a")
            model.paused ^= {"a"}
        else:
            await wait()
        assert await fleet.stored() == model.jobs
    stop(*fleet.workers)
    await start(last := rng.choice(versions))
    for _ in range(GRACE_S // EVERY_S):
        await wait()
    kept = {name: model.jobs[name] for name in model.paused}
    assert await fleet.stored() == kept | {name: kind for name, kind in last.items() if kind}
    # A resumed job also catches up.
    assert sorted(one for one in fleet.ran if one[0] != "a") == sorted(one for one in due if one[0] != "a")


async def test_a_canary_changes_schedules_at_once_and_until_it_dies(fleet: Fleet) -> None:
    old = await fleet.start({"a": 1, "b": 1})
    canary = await fleet.start({"a": 2, "c": 1})
    assert await fleet.stored() == {"a": 2, "b": 1, "c": 1}
    fleet.stop(old)
    await fleet.wait(10)
    await fleet.start(old.code)
    writes = fleet.core.submitted
    await fleet.wait(30)
    assert (await fleet.stored(), fleet.core.submitted) == ({"a": 2, "b": 1, "c": 1}, writes)
    fleet.core.apply(Command(renew={"sessions": [{"session": canary.session, "draining": True}]}))
    await fleet.wait()
    assert await fleet.stored() == old.code


@pytest.mark.parametrize(
    ("policy", "returns_as", "ran"),
    [
        (CatchUpPolicy.LATEST, "the same", [40, 60]),
        (CatchUpPolicy.ALL, "the same", [20, 40, 60]),
        (CatchUpPolicy.NONE, "the same", [60]),
        (CatchUpPolicy.LATEST, "rescheduled", [40, 55]),
        (CatchUpPolicy.LATEST, "undeclared", [40, 60]),
    ],
)
async def test_a_schedule_catches_up_after_an_outage_of_its_workers(
    fleet: Fleet, policy: CatchUpPolicy, returns_as: str, ran: list[int]
) -> None:
    settings = {"cron": "*/20 * * * * *", "catch_up": policy, "overlap": OverlapPolicy.ALLOW}
    fleet.stop(await fleet.start({"bill": 1}, **settings))
    await fleet.start({"mail": None})
    await fleet.wait(45)
    job = await fleet.client.get("bill")
    assert (job.state, job.pause_note, fleet.ran) == (JobState.PAUSED, dormancy.NOTE, [])
    if returns_as == "undeclared":
        fleet.open_session({"bill": 1})
    else:
        settings |= {"cron": "55 * * * * *"} if returns_as == "rescheduled" else {}
        await fleet.start({"bill": 1}, **settings)
    await fleet.wait(15)
    assert ((await fleet.client.get("bill")).id, [second for _, second in fleet.ran]) == (job.id, ran)
    assert sum([one.count async for one in fleet.client.skipped(job.id)]) == 3 - len(ran)


async def test_a_dormant_schedule_that_is_paused_by_hand_does_not_wake(fleet: Fleet) -> None:
    fleet.stop(await fleet.start({"a": 1}))
    await fleet.start({})
    await fleet.wait()
    assert (await fleet.client.preview_bulk_action(BulkKind.PAUSE_JOBS, handler="a")).count == 1
    await fleet.client.pause("a")
    await fleet.start({"a": 1})
    await fleet.wait()
    assert (await fleet.client.get("a")).state is JobState.PAUSED


@pytest.mark.parametrize("sequel", ["a return", "a resume by hand", "newer code", "a month", "a cancel"])
async def test_the_last_tick_before_dormancy_waits_without_spoiling_the_verdict(fleet: Fleet, sequel: str) -> None:
    client, core = fleet.client, fleet.core
    fleet.stop(await fleet.start({"a": 1}))
    newer = await fleet.start({})
    core.now_ms += GRACE_MS
    core.fire()
    assert (await client.health(linearizable=True)).verdict == "UNHEALTHY"
    await fleet.run_round(newer)
    assert (await client.get("a")).pause_note == dormancy.NOTE
    assert (await client.health(linearizable=True)).verdict == "HEALTHY"
    assert (await client.get_execution(1)).wait_reason == "waits for its job to resume, because no worker had its task"
    if sequel == "a resume by hand":
        await client.pause("a")
        await client.resume("a")
    elif sequel == "a cancel":
        await client.cancel("a")
    elif sequel == "a month":
        core.now_ms += DORMANT_MAX_MS
        await fleet.start({})
    else:
        code: Code = {"a": 1 if sequel == "a return" else None}
        session = core.open_session()
        core.apply(Command(name_handlers={"session": session, "handlers": ["a"]}))
        await fleet.start(code)
    await fleet.wait()
    has_run = sequel not in ("a month", "a cancel")
    assert (await client.get_execution(1)).state == ("SUCCEEDED" if has_run else "CANCELLED")
    is_kept = sequel in ("a return", "a resume by hand")
    assert ((await client.get(1)).state is not JobState.CANCELLED) == is_kept


@pytest.mark.parametrize("evidence", ["a month", "newer code", "a script", "a beat process"])
async def test_a_dormant_schedule_is_removed_once_it_is_known_to_be_unwanted(fleet: Fleet, evidence: str) -> None:
    name = "beat:shop:a" if evidence == "a beat process" else "a"
    await fleet.start({})
    fleet.stop(await fleet.start({name: 1}))
    await fleet.wait(20)
    assert (job := await fleet.client.get(name)).state is JobState.PAUSED
    if evidence == "a script":
        await registrar({}).register(fleet.client)
    elif evidence == "a beat process":
        fleet.open_session({"beat-lease:shop": None})
    else:
        fleet.stop(*fleet.workers)
        fleet.core.now_ms += DORMANT_MAX_MS * (evidence == "a month")
        await fleet.start({name: None} if evidence == "newer code" else {})
    await fleet.wait(20)
    assert (await fleet.client.get(job.id)).state is JobState.CANCELLED
    assert [one async for one in fleet.client.skipped(job.id)]


@pytest.mark.parametrize(
    ("main", "beat", "state"),
    [("shop", "sho", JobState.PAUSED), *((main, main, JobState.CANCELLED) for main in ("Shop", "My Shop", "s" * 300))],
    ids=["another", "upper case", "invalid", "long"],
)
async def test_only_its_own_applications_beat_ends_a_dormant_entry(
    fleet: Fleet, main: str, beat: str, state: JobState
) -> None:
    fleet.stop(await fleet.start({(name := Names(main, Options(())).schedule("daily report")): 1}))
    job = await fleet.client.get(name)
    await fleet.start({})
    fleet.open_session({Names(beat, Options(())).lease_handler: None})
    await fleet.wait(20)
    assert (await fleet.client.get(job.id)).state is state


@pytest.mark.parametrize("order", [1, -1], ids=["upgrade", "old worker last"])
async def test_celerys_cleanup_is_cancelled_with_its_waiting_tick_after_its_last_worker(
    fleet: Fleet, order: int
) -> None:
    names = Names("shop", Options(()))
    code: Code = {(name := names.schedule(CLEANUP)): 1}
    old = Running(code, registrar(code, names.application, every=3_600), fleet.open_session(code))
    new = Running({}, EntryRegistrar(names, {}, names.application), fleet.open_session({}))
    fleet.workers += [old, new][::order]
    await fleet.wait(40)
    assert [one.action async for one in fleet.client.audit()] == ["job.create"]
    fleet.stop(old)
    await fleet.client.trigger(name)
    fleet.core.now_ms += 2 * GRACE_MS
    fleet.core.apply(Command(tick={"limit": 100}))
    await fleet.run_round(new)
    assert (job := await fleet.client.get(name)).state is JobState.CANCELLED
    assert [one.state async for one in fleet.client.executions(job.id)] == [ExecutionState.CANCELLED]
    writes = fleet.core.submitted
    await fleet.wait(20)
    assert fleet.core.submitted == writes

    fleet.workers.append(Running(code, old.registrar, fleet.open_session(code)))
    await fleet.wait(EVERY_S)
    assert (await fleet.client.get(name)).state is JobState.SCHEDULED


async def test_a_changed_cron_runs_each_tick_once(fleet: Fleet) -> None:
    await fleet.start({"a": 1}, cron="*/10 * * * * *")
    await fleet.wait(20)
    fleet.stop(await fleet.start({"a": 1}, cron="*/5 * * * * *"))
    await fleet.wait(30)
    assert [second for _, second in fleet.ran] == [10, 20, 25, 30, 35, 40, 50]


async def test_a_worker_that_arrives_during_a_removal_keeps_its_schedule(
    fleet: Fleet, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def arrive(*_: object) -> None:
        monkeypatch.undo()
        await fleet.start({"a": 1})

    fleet.stop(await fleet.start({"a": 1}))
    await fleet.start({})
    monkeypatch.setattr(rollout, "wait_for_ticks", arrive)
    await fleet.wait()
    assert len(fleet.workers) == 2
    assert [one.action async for one in fleet.client.audit()] == ["job.create"]


async def test_a_pause_outlasts_a_rollback_and_a_cancel(fleet: Fleet) -> None:
    fleet.stop(await fleet.start({"a": 1}))
    await fleet.client.pause("a", "deletes too much")
    # Workers before 1.0.0 make these calls.
    for specs in ([], [JobSpec("a", name="a", every=2 * EVERY_S)]):
        with pytest.raises(InvalidField, match=r"application: tasks\.shop .* upgrade its SDK to 1\.0\.0"):
            await fleet.client.apply(specs, application="tasks.shop", prune=True, take_over=True)
    assert await registrar({}).register(fleet.client) == []
    await fleet.start({"a": 2})
    for _ in range(3):
        await fleet.client.cancel("a")
        await fleet.wait()
    job = await fleet.client.get("a")
    assert (job.state, job.pause_note, fleet.ran) == (JobState.PAUSED, "deletes too much", [])
    await fleet.client.resume("a")
    await fleet.client.cancel("a")
    await fleet.wait()
    assert (await fleet.client.get("a")).state is JobState.SCHEDULED


@pytest.mark.suite("long")
@pytest.mark.parametrize("updates", [0, 101])
async def test_a_pause_outlasts_a_removal_by_an_earlier_release(fleet: Fleet, updates: int) -> None:
    await fleet.client.apply([JobSpec("a", name="a", every=EVERY_S)], application="tasks.shop")
    await fleet.client.pause("a", "deletes too much")
    for number in range(updates):
        await fleet.client.update("a", labels={"vote": str(number)})
    await fleet.client.apply([], application="tasks.shop", prune=True)
    await fleet.start({"a": 1})
    await fleet.wait()
    assert ((await fleet.client.get("a")).pause_note, fleet.ran) == ("deletes too much", [])


async def test_an_update_by_hand_lasts_until_a_worker_starts(fleet: Fleet) -> None:
    await fleet.start({"a": 1})
    await fleet.client.update("a", priority=7)
    await fleet.wait()
    assert await fleet.stored() == {"a": 7}
    await fleet.start({"a": 1})
    assert await fleet.stored() == {"a": 1}


async def test_a_schedule_that_has_reached_its_end_does_not_start_again(fleet: Fleet) -> None:
    await fleet.start({"a": 1}, every=EVERY_S, max_runs=1)
    await fleet.wait()
    await fleet.client.delete("a")
    await fleet.wait()
    assert ([job async for job in fleet.client.list()], len(fleet.ran)) == ([], 1)


async def test_a_finite_schedule_starts_although_the_first_session_is_lost(fleet: Fleet) -> None:
    finite = registrar({"a": 1}, every=EVERY_S, max_runs=3)
    fleet.core.close_session(lost := fleet.open_session({}))
    for session in (lost, fleet.open_session({})):
        await finite.run_round(fleet.client, session)
    assert await fleet.stored() == {"a": 1}


async def test_a_dormant_finite_schedule_returns_with_its_worker(fleet: Fleet) -> None:
    await fleet.start({})
    fleet.stop(cut_off := await fleet.start({"a": 1}, every=20, max_runs=1))
    await fleet.wait()
    assert await fleet.stored() == {}
    cut_off.session = fleet.open_session(cut_off.code)
    fleet.workers.append(cut_off)
    await fleet.wait(30)
    await fleet.client.delete("a")
    await fleet.wait()
    assert (await fleet.stored(), fleet.ran) == ({}, [("a", 20)])


async def test_a_rollback_continues_a_schedule_that_the_newer_version_has_ended(fleet: Fleet) -> None:
    early, late = (datetime.fromtimestamp(START_MS / 1000 + seconds, UTC) for seconds in (6, 26))
    await fleet.start({"a": 1}, every=EVERY_S, end=late)
    fleet.stop(await fleet.start({"a": 1}, every=EVERY_S, end=early))
    await fleet.wait(40)
    assert [second for _, second in fleet.ran] == [5, 20, 25]


@pytest.mark.parametrize(
    ("was", "now", "task", "stays"),
    [
        (DERIVED, DERIVED, "shop.tasks.a", False),
        (DERIVED, "shop", "shop.tasks.a", True),
        ("shop", "mall", "shop.tasks.a", True),
        ("", "", "billing.tasks.a", True),
    ],
)
async def test_the_schedule_of_a_moved_task_is_reported_and_stopped_if_it_is_the_applications(
    fleet: Fleet, caplog: pytest.LogCaptureFixture, was: str, now: str, task: str, stays: bool
) -> None:
    fleet.stop(await fleet.start({task: 1, "shop.tasks.mail": None}, was))
    await fleet.start({"shop.jobs.a": 1, "shop.jobs.mail": None}, now)
    await fleet.wait()
    assert (task in await fleet.stored(), f"{task} has no task here" in caplog.text) == (stays, True)


async def test_an_invalid_version_does_not_count(fleet: Fleet) -> None:
    with pytest.raises(InvalidField, match=r"^a\.cron"):
        await fleet.start({"a": 1}, cron="61 * * * *")
    assert fleet.core.submitted == 0


@pytest.mark.parametrize(("was", "now"), [("", "shop"), ("shop", DERIVED), (DERIVED, DERIVED), ("shop", "")])
async def test_an_application_removes_its_own_schedules_only(
    fleet: Fleet, caplog: pytest.LogCaptureFixture, was: str, now: str
) -> None:
    await fleet.start({"shop.mail": None, "library.clean": None, "shop.a": 1}, was)
    await fleet.start({"library.clean": None, "blog.a": 1}, "blog")
    await fleet.start({"shop.admin.a": 1}, "admin")
    await fleet.start({"shop.old": 1, "wiki.a": 1}, "")
    fleet.stop(*fleet.workers)
    await fleet.client.ensure_job(JobSpec("shop.mail", name="shop.mail", every=120))
    async with Client([fleet.api.address], namespace="staging") as staging:
        await Fleet(fleet.api, staging).start({"shop.a": 2}, was)
        await fleet.start({"shop.mail": None, "library.clean": None}, now)
        await fleet.wait(25)
        assert (await staging.get("shop.a")).state is JobState.SCHEDULED
    assert (await fleet.stored()).keys() == {"blog.a", "shop.admin.a", "shop.old", "wiki.a", "shop.mail"}
    assert [one.args for one in caplog.records if "has no task here" in one.message] == [("shop.a",), ("shop.old",)]


async def test_named_applications_may_share_a_schedule(fleet: Fleet) -> None:
    await fleet.start({"shop.shared": 1, "shop.report": None}, "mail")
    reports = await fleet.start({"shop.shared": 2, "shop.report": 1}, "reports")
    writes = fleet.core.submitted
    await fleet.wait()
    assert fleet.core.submitted == writes
    fleet.stop(reports)
    await fleet.wait()
    assert await fleet.stored() == {"shop.shared": 1, "shop.report": 1}


async def test_changes_need_the_callers_rights_and_are_audited(fleet: Fleet) -> None:
    await fleet.client.create("pay", name="pay", queue="bank", every=60)
    admin = (await fleet.client.create_token("admin", Role.ADMIN)).token
    editor = (await fleet.client.create_token("ed", Role.EDITOR, namespace="default", queues=["default"])).token
    async with Client([fleet.api.address], token=admin) as client:
        await client.set_access_mode(AccessMode.ENFORCE)
    async with Client([fleet.api.address], token=editor) as fleet.client:
        writes = fleet.core.submitted
        for name, queue in (("pay", "default"), ("b", "bank")):
            with pytest.raises(PermissionDenied, match="queue bank"):
                await fleet.start({name: 1}, every=60, queue=queue)
        with pytest.raises(PermissionDenied, match="another namespace"):
            await registrar({"b": 1}).run_round(fleet.client, fleet.open_session({}, "bank"))
        assert fleet.core.submitted == writes
        fleet.stop(await fleet.start({"a": 1}))
        await fleet.start({})
        await fleet.wait()
        records = [(one.action, one.caller.name) async for one in fleet.client.audit("a")]
        assert records == [("job.update", "ed"), ("job.create", "ed")]


@pytest.mark.suite("long")
async def test_stopped_versions_are_forgotten(fleet: Fleet) -> None:
    job = await fleet.client.create("h", every=60)
    for number in range(STOPPED_MAX + 3):
        fleet.stop(await fleet.start({f"task{number}": None}))
    view = fleet.core.machine.view()
    assert view.entries(view.tables.task_versions) == 1 + STOPPED_MAX
    await fleet.client.cancel(job.id)
    await fleet.client.delete(job.id)
    fleet.core.apply(Command(sweep={"limit": 10_000}))
    view = fleet.core.machine.view()
    assert view.entries(view.tables.task_versions) == 0


@pytest.mark.cluster
@pytest.mark.parametrize("fault", ["cron", "hook"])
async def test_a_worker_in_a_background_task_logs_why_it_has_stopped(
    address: str, caplog: pytest.LogCaptureFixture, fault: str
) -> None:
    app = Worker([address], namespace="stopped")
    app.task(name="shop.nightly", cron="0 25 * * *")(lambda: None)
    if fault == "hook":
        app.on_start(lambda: int("shop.nightly"))
    with pytest.raises(InvalidField if fault == "cron" else ValueError):
        await asyncio.wait_for(app.serve(), DEADLINE_S)
    (record,) = [one for one in caplog.records if "the worker has stopped" in one.message]
    assert record.levelno == logging.ERROR
    assert "shop.nightly" in record.message
