"""Extends the Hypothesis state machine of any_order.py with the remaining commands and job policies."""

import random
from typing import Any

from hypothesis import strategies as st
from hypothesis.stateful import invariant, precondition, rule

from raftsched.api.apply.plans import PlanContext
from raftsched.api.apply.resources import plan_all
from raftsched.internal.v1 import alerting_pb2, command_pb2, grants_pb2
from raftsched.internal.v1.task_versions_pb2 import DeclareTasks, ReportSchedules
from raftsched.model.alerts import IMMEDIATE_KINDS
from raftsched.model.errors import JobStateForbids
from raftsched.model.grants import is_cluster_admin, token_hash
from raftsched.model.size_budget import STAGES, Stage
from raftsched.model.transitions import TERMINAL
from raftsched.state.results import BulkActionCreated, Done, SessionOpened
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import counted_items, task_versions
from raftsched.store.queues import history_rows
from raftsched.v1 import access_pb2, bulk_pb2, child_pb2, execution_pb2, job_pb2, limit_pb2
from raftsched.v1.worker_pb2 import Note, OutputKind
from tests.unit.state.support import key_writes
from tests.unit.state.support.alerts import put_channel, put_rule
from tests.unit.state.support.any_order import QUEUES, AnyOrder
from tests.unit.state.support.applications import drawn_application
from tests.unit.state.support.job_keys import send_command
from tests.unit.state.support.machines import CANCELLED, DEAD_LETTER, SUCCEEDED, create_command, profile
from tests.unit.state.support.named_schedules import change_command

_OF_SCHEDULE = 0
RULES = [value for value in job_pb2.DependencyRule.values() if value]
FLOW_CALLS = ("name", "withdraw", "spawn", "cancel children", "continue", "snooze", "cancel")
POLICIES = st.fixed_dictionaries(
    {
        "queue": st.sampled_from(QUEUES),
        "priority": st.integers(0, 2),
        "tenant": st.sampled_from(["", "t", "u"]),
        "handler": st.sampled_from(["h", "slow"]),
        "max_attempts": st.integers(1, 3),
        "jitter_ms": st.sampled_from([0, 0, 5_000]),
        "jitter_around": st.booleans(),
        "overlap": st.sampled_from([value for value in job_pb2.OverlapPolicy.values() if value]),
        "overlap_limit": st.sampled_from([1, 2, 3]),
        "catch_up": st.sampled_from([value for value in job_pb2.CatchUpPolicy.values() if value]),
        "catch_up_window_ms": st.sampled_from([0, 0, 100_000]),
        "catch_up_limit": st.sampled_from([0, 2]),
        "catch_up_interval_ms": st.sampled_from([0, 1_500]),
        "start_deadline_ms": st.sampled_from([0, 0, 20_000]),
        "pause_after_failures": st.sampled_from([0, 0, 1]),
        "concurrency_key": st.sampled_from(["", "", "k"]),
    }
)


def as_profile(options: dict[str, object]) -> dict[str, object]:
    """Turns random options into valid job settings, by clearing the limits that the chosen policies do not use."""
    chosen = dict(options)
    if chosen["overlap"] not in (job_pb2.OVERLAP_POLICY_ALLOW, job_pb2.OVERLAP_POLICY_QUEUE):
        chosen["overlap_limit"] = 0
    if chosen["catch_up"] != job_pb2.CATCH_UP_POLICY_ALL:
        chosen["catch_up_limit"] = chosen["catch_up_interval_ms"] = 0
    chosen["jitter_around"] = bool(chosen["jitter_around"] and chosen["jitter_ms"])
    chosen["concurrency_limit"] = 1 if chosen["concurrency_key"] else 0
    return chosen


class AnyCommand(AnyOrder):
    """Applies all kinds of command. Deleted jobs and jobs with a changed schedule are excluded from the tick check."""

    # --- callers ---

    @rule(kind=st.sampled_from(IMMEDIATE_KINDS), queue=st.sampled_from(["", *QUEUES]), deletes=st.booleans())
    def change_alert_rule(self, kind: int, queue: str, deletes: bool) -> None:
        self.node.batch(put_channel(), put_rule(kind, name=f"r{kind}", queue=queue, channels=["ops"]))
        if deletes:
            self.node.do(alerting_pb2.DeleteAlertRule(namespace="default", name=f"r{kind}"))

    @rule(options=POLICIES, every_ms=st.sampled_from([1_000, 7_000]))
    def create_series(self, options: dict[str, object], every_ms: int) -> None:
        first_ms = self.node.now_ms + 500
        for job in self.node.create(2, every_ms=every_ms, due_ms=first_ms, **as_profile(options)):
            self.series[job] = (first_ms, every_ms)

    @rule(count=st.integers(1, 3), ago_ms=st.sampled_from([0, 5_000]), jitter_ms=st.sampled_from([0, 9_000]))
    def create_and_fire(self, count: int, ago_ms: int, jitter_ms: int) -> None:
        command = create_command(count, due_ms=self.node.now_ms - ago_ms, jitter_ms=jitter_ms, start_deadline_ms=3_000)
        command.fire_below = 5
        self.node.do(command)

    @rule(options=POLICIES, max_runs=st.integers(1, 3))
    def create_short_series(self, options: dict[str, object], max_runs: int) -> None:
        first_ms = self.node.now_ms + 500
        self.node.create(2, every_ms=1_000, due_ms=first_ms, max_runs=max_runs, **as_profile(options))

    @precondition(lambda self: self.node.machine.counters.jobs)
    @rule(data=st.data(), how=st.sampled_from(RULES))
    def create_dependent(self, data: st.DataObject, how: int) -> None:
        jobs = st.integers(1, self.node.machine.counters.jobs)
        upstreams = data.draw(st.lists(jobs, min_size=1, max_size=4, unique=True))
        command = create_command(2, due_ms=0, dependency_rule=how)
        for job in command.jobs:
            job.upstreams = id_columns.pack_ids(sorted(upstreams))
        self.node.do(command)

    @rule(jobs=st.lists(st.integers(0, 12), max_size=3))
    def suppress_jobs(self, jobs: list[int]) -> None:
        self.node.want(Done, command_pb2.SuppressJobs(jobs=jobs))

    @rule(
        batch=st.integers(1, 3),
        steps_ago=st.sampled_from([-1, 0, 1, 200]),
        queue=st.sampled_from(QUEUES),
        cells=st.binary(min_size=24, max_size=24) | st.just(bytes(7) + b"\1"),
    )
    def record_timings(self, batch: int, steps_ago: int, queue: str, cells: bytes) -> None:
        bucket_ms = history_rows.bucket_of(self.node.now_ms) - steps_ago * history_rows.BUCKET_MS
        figures = [history_rows.Figures(waits=2, wait_sum_ms=30, longest_wait_ms=20).pack()]
        command = command_pb2.RecordTimings(batch=batch, bucket_ms=bucket_ms, queues=[queue], figures=figures)
        command.by_handler.add(namespace="default", handler=queue, base_ms=bucket_ms, cells=cells)
        self.node.want(Done, command)

    @rule(
        name=st.sampled_from("ab"),
        token=st.sampled_from(["", "x", "y", "z"]),
        role=st.sampled_from([access_pb2.ROLE_VIEWER, access_pb2.ROLE_ADMIN, access_pb2.ROLE_APPLICATION]),
        options=st.fixed_dictionaries(
            {"replace": st.booleans(), "reinstate": st.booleans(), "overlap_ms": st.sampled_from([0, 5_000])}
        ),
        mode=st.sampled_from(access_pb2.AccessMode.values()),
    )
    def change_access(self, name: str, token: str, role: int, options: dict[str, Any], mode: int) -> None:
        """Puts a grant, or revokes it if `token` is empty. Then sets the mode."""
        machine = self.node.machine
        grant = access_pb2.Grant(name=name, kind=access_pb2.GRANT_KIND_TOKEN, role=role)
        put = grants_pb2.PutGrant(grant=grant, token_sha256=token_hash(name + token), **options)
        had_admin = machine.access.mode != access_pb2.ACCESS_MODE_ENFORCE or self._has_admin()
        if isinstance(self.node.do(put if token else grants_pb2.RevokeGrant(name=name)), Done):
            assert (name in machine.access.by_name) == bool(token)
        self.node.do(grants_pb2.SetAccessMode(mode=mode))
        if had_admin and machine.access.mode == access_pb2.ACCESS_MODE_ENFORCE:
            assert self._has_admin()

    def _has_admin(self) -> bool:
        return any(is_cluster_admin(one.grant) for one in self.node.machine.access.by_name.values())

    @precondition(lambda self: len(self.node.machine.sessions) < 4)
    @rule(namespace=st.sampled_from(["default", "shop"]), options=POLICIES)
    def work_in_namespace(self, namespace: str, options: dict[str, object]) -> None:
        self.node.create(20, due_ms=self.node.now_ms, namespace="shop", **as_profile(options))
        opening = command_pb2.OpenSession(worker="w", queues=QUEUES, ttl_ms=60_000, namespace=namespace)
        leased = self.node.lease(self.node.want(SessionOpened, opening).session, 5, *QUEUES)
        profiles = [self.node.machine.profile(self.node.execution(one).profile) for one in leased.executions]
        assert {one.namespace for one in profiles} <= {namespace}

    @precondition(lambda self: self.node.machine.sessions)
    @rule(namespace=st.sampled_from(["default", "shop"]))
    def restrict_session(self, namespace: str) -> None:
        session = min(self.node.machine.sessions)
        before = self.node.machine.handlers_of(session)
        self.node.want(Done, command_pb2.RestrictSession(session=session, namespace=namespace))
        after = self.node.machine.handlers_of(session)
        assert (after.names, after.namespace) == (before.names, before.namespace or namespace)

    @rule(session=st.integers(0, 4), queues=st.lists(st.sampled_from([*QUEUES, "other"]), min_size=1, max_size=3))
    def set_session_queues(self, session: int, queues: list[str]) -> None:
        self.node.want(Done, command_pb2.SetSessionQueues(session=session, queues=queues))

    @rule(session=st.integers(0, 4), slots=st.sampled_from([0, 1, 3, 500, 2**32 - 1]), is_lower_bound=st.booleans())
    def set_slots(self, session: int, slots: int, is_lower_bound: bool) -> None:
        sized = command_pb2.SessionSlots(session=session, slots=slots, is_lower_bound=is_lower_bound)
        self.node.want(Done, command_pb2.SetSlots(sessions=[sized]))

    @rule(namespace=st.sampled_from(["default", "shop"]), task=st.sampled_from("abc"), session=st.integers(0, 4))
    def declare_tasks(self, namespace: str, task: str, session: int) -> None:
        self.node.want(Done, DeclareTasks(namespace=namespace, session=session, version={"tasks": [task]}))
        view = self.node.machine.view()
        declared = [task_versions.of_session(view, one).get(namespace) for one in self.node.machine.sessions]
        counted = [use.digest for use in task_versions.of_namespace(view, namespace).uses for _ in range(use.sessions)]
        assert sorted(counted) == sorted(filter(None, declared))

    @rule(namespace=st.sampled_from(["", "shop"]), names=st.text("ab", max_size=2), session=st.integers(0, 4))
    def report_schedules(self, namespace: str, names: str, session: int) -> None:
        report = {"schedules": [{"name": name} for name in names]}
        self.node.want(Done, ReportSchedules(session=session, session_namespace=namespace, report=report))
        assert {one for one, _ in task_versions.reports(self.node.machine.view())} <= {*self.node.machine.sessions}

    @rule(options=POLICIES)
    def intern_profiles(self, options: dict[str, object]) -> None:
        self.node.want(Done, command_pb2.InternProfiles(profiles=create_command(**as_profile(options)).profiles))

    @rule(options=POLICIES, texts=st.text("xy", max_size=3), if_waiting=st.integers(1, 2), if_running=st.integers(1, 3))
    def send_or_cancel_by_key(self, options: dict[str, Any], texts: str, if_waiting: int, if_running: int) -> None:
        send = send_command(
            texts, due_ms=self.node.now_ms, if_waiting=if_waiting, if_running=if_running, **as_profile(options)
        )
        self.node.do(send if texts else command_pb2.CancelJobsByKey(namespace="default", handler="h", key="x"))

    @rule(seed=st.integers(0, 20))
    def deploy(self, seed: int) -> None:
        request = drawn_application(random.Random(seed), QUEUES[0])
        try:
            plans = plan_all(request, PlanContext.of(request, self.node.machine.view(), self.node.now_ms))
        except JobStateForbids as refusal:
            # `create_dependent` may have given a job of the application a downstream job outside it.
            if "other jobs depend on this job" not in str(refusal):
                raise
            return
        for _, plan in plans:
            if plan.writes:
                self.node.do(plan.change)

    @rule(seed=st.integers(0, 10_000))
    def change_schedules(self, seed: int) -> None:
        rng, now_s = random.Random(seed), self.node.now_ms // 1000

        def drawn() -> dict[str, Any]:
            job: dict[str, Any] = {"queue": rng.choice(QUEUES), "payload": rng.choice((b"", b"x"))}
            series = {"interval": {"every": {"seconds": rng.choice((2, 7))}}, "max_runs": rng.choice((0, 1))}
            job |= rng.choice(
                (series | {"overlap": rng.randint(1, 4)}, {"run_at": {"seconds": now_s + rng.randint(-99, 9)}})
            )
            save = {"save": job, "paused": rng.choice((None, None, True, False))}
            return {"name": rng.choice(("7/a", "7/b"))} | rng.choice(
                (save, save, {"paused": not seed % 2}, {"remove": True})
            )

        changes = [drawn() for _ in range(rng.randint(0, 4))] or [{"name": "7/", "remove_all": True}]
        self.node.do(change_command(self.node.now_ms, *changes, key=rng.choice((b"", b"%d" % seed))))

    @precondition(lambda self: self.node.table("workflows"))
    @rule(data=st.data(), action=st.sampled_from(command_pb2.WorkflowAction.values()))
    def change_workflow(self, data: st.DataObject, action: int) -> None:
        row_key, _ = data.draw(st.sampled_from(self.node.table("workflows")))
        key = command_pb2.WorkflowKey(id=keys.unpack_id(row_key[: keys.ID_BYTES]))
        trigger = command_pb2.TriggerWorkflow(workflow=key, key=str(self.node.now_ms))
        self.node.do(command_pb2.ChangeWorkflow(workflow=key, action=action) if action else trigger)

    @rule(how=st.sampled_from(RULES), roots=st.integers(1, 2), recurring=st.booleans())
    def create_workflow(self, how: int, roots: int, recurring: bool) -> None:
        """Creates a workflow of three layers: the roots, two steps that depend on all roots, and a step after those."""
        due_ms = self.node.now_ms + 500
        command = create_command(roots, due_ms=due_ms, every_ms=7_000 if recurring else 0)
        command.profiles.append(profile(dependency_rule=how).SerializeToString(deterministic=True))
        last = range(roots) if how == job_pb2.DEPENDENCY_RULE_ANY_FAILED else (roots, roots + 1)
        for upstreams in (range(roots), range(roots), last):
            command.jobs.add(profile=1, upstream_positions=upstreams)
        command.nodes.extend(f"n{number}" for number in range(len(command.jobs)))
        self.node.do(command)

    @precondition(lambda self: self.node.machine.counters.jobs)
    @rule(data=st.data(), what=st.sampled_from(["pause", "resume", "trigger", "reschedule", "delete", "delete"]))
    def change(self, data: st.DataObject, what: str) -> None:
        job = data.draw(st.integers(1, self.node.machine.counters.jobs))
        if what == "pause":
            self.node.do(command_pb2.PauseJob(job=job, note="n"))
        elif what == "resume":
            self.node.do(command_pb2.ResumeJob(job=job))
        elif what == "trigger":
            trigger = command_pb2.TriggerJob(
                job=job, ignore_overlap=data.draw(st.booleans()), refuse_overlap=data.draw(st.booleans())
            )
            if data.draw(st.booleans()):
                trigger.payload = b"another"
            self.node.do(trigger)
        elif what == "reschedule":
            self.node.do(command_pb2.RescheduleJob(job=job, due_ms=self.node.now_ms + 700))
        else:
            self.series.pop(job, None)
            self.node.do(command_pb2.DeleteJob(job=job))

    @precondition(lambda self: self.series)
    @rule(data=st.data(), count=st.integers(1, 5))
    def backfill(self, data: st.DataObject, count: int) -> None:
        job = data.draw(st.sampled_from(sorted(self.series)))
        row = self.node.job(job)
        first_ms, every_ms = self.series[job]
        ticks = list(range(first_ms, self.node.now_ms, every_ms))[-count:]
        if not ticks:
            return
        settings_of_job = self.node.machine.profile(row.profile)
        result = self.node.do(
            command_pb2.CreateBackfill(
                job=job,
                start_ms=ticks[0],
                end_ms=ticks[-1] + 1,
                interval_ms=1_000,
                profile=settings_of_job.SerializeToString(deterministic=True),
                job_profile=row.profile,
                job_schedule=row.schedule,
                ticks_ms=id_columns.pack_ids(ticks),
            )
        )
        assert result is not None

    @precondition(lambda self: self.node.machine.counters.executions)
    @rule(data=st.data(), begun=st.sampled_from([None, True, False]))
    def cancel_execution(self, data: st.DataObject, begun: bool | None) -> None:
        execution = data.draw(st.integers(1, self.node.machine.counters.executions))
        found = dict(self.node.table("executions")).get(keys.pack_id(execution))
        command = command_pb2.CancelExecution(execution=execution)
        if found is not None and begun is not None:
            token = rows.ExecutionRow.unpack(found).token
            command.begun_token, command.dropped_token = (token, 0) if begun else (0, token)
        self.node.do(command)

    @precondition(lambda self: self.node.machine.counters.executions)
    @rule(data=st.data(), by_job=st.booleans(), key=st.sampled_from(["", "a", "b"]))
    def retry_now(self, data: st.DataObject, by_job: bool, key: str) -> None:
        counters = self.node.machine.counters
        number = data.draw(st.integers(1, counters.jobs if by_job else counters.executions))
        self.node.do(command_pb2.RetryNow(job=by_job * number, execution=(not by_job) * number, key=key))

    @rule(scope=st.sampled_from([value for value in limit_pb2.LimitScope.values() if value]), data=st.data())
    def limit(self, scope: int, data: st.DataObject) -> None:
        name = data.draw(st.sampled_from(["a", "t", "h", "slow"]))
        if data.draw(st.booleans()):
            self.node.do(command_pb2.DeleteLimit(scope=scope, name=name))
        else:
            concurrency, rate = data.draw(st.sampled_from([(0, 2_000), (1, 0), (3, 5_000)]))
            weight = 2 if scope == limit_pb2.LIMIT_SCOPE_TENANT else 1
            put = command_pb2.PutLimit(scope=scope, name=name, concurrency=concurrency, rate=rate, weight=weight)
            put.circuit_breaker = concurrency == 3
            put.ignore_streaks = concurrency == 1 and scope == limit_pb2.LIMIT_SCOPE_HANDLER
            self.node.do(put)

    @rule(field=st.sampled_from(["handler", "queue", "tenant", "worker"]), name=st.sampled_from(["a", "t", "h", "w"]))
    def close_circuits(self, field: str, name: str) -> None:
        self.node.do(command_pb2.CloseCircuits(**{field: name}))

    @rule(call=st.sampled_from([b"a", b"b"]), reason=st.sampled_from(["", "JOB_NOT_FOUND"]))
    def record_answer(self, call: bytes, reason: str) -> None:
        self.node.do(command_pb2.RecordAnswer(call=call, request_id="id", refusal={"reason": reason}))

    @rule(queue=st.sampled_from(QUEUES), pauses=st.booleans())
    def pause_queue(self, queue: str, pauses: bool) -> None:
        self.node.do(command_pb2.PauseQueue(queue=queue) if pauses else command_pb2.ResumeQueue(queue=queue))

    @rule(kind=st.sampled_from(bulk_pb2.BulkKind.keys()[1:]), items=st.lists(st.integers(0, 12), max_size=4))
    def act_in_bulk(self, kind: str, items: list[int]) -> None:
        """Runs a bulk action on arbitrary items. Real items too may have stopped matching since the leader's search."""
        asked = bulk_pb2.BulkAction(kind=kind).SerializeToString()
        key = str(self.node.machine.applied_index)
        counted = counted_items.line_of(items).encode() if len(items) % 2 else b""
        create = command_pb2.CreateBulkAction(action=asked, key=key, fingerprint=bytes(16), counted=counted)
        action = self.node.want(BulkActionCreated, create).action
        if "DELETE" in kind:
            self.series = {job: series for job, series in self.series.items() if job not in items}
        self.node.want(Done, command_pb2.BulkSlice(action=action, items=sorted(items, reverse="REPLAY" not in kind)))
        self.node.do(command_pb2.CancelBulkAction(action=action))

    # --- workers ---

    @precondition(lambda self: self.blocks)
    @rule(data=st.data(), snooze=st.booleans(), after_ms=st.sampled_from([0, 900, 30_000]))
    def fail_with_retry_after(self, data: st.DataObject, snooze: bool, after_ms: int) -> None:
        block = data.draw(st.sampled_from(self.blocks))
        command = command_pb2.Fail()
        for execution in block.executions[:5]:
            command.failures.add(
                token=block.token,
                execution=execution,
                started_ms=5,
                ended_ms=6,
                error="boom",
                error_classes=["app.Boom", "Exception"],
                retry_after_ms=max(after_ms, 1) if snooze else after_ms,
                snooze=snooze,
            )
        self.node.do(command)

    @precondition(lambda self: self.blocks)
    @rule(data=st.data(), output=st.sampled_from(["", "a line", "é" * 7_000]), sequence=st.integers(0, 3))
    def keep_notes(self, data: st.DataObject, output: str, sequence: int) -> None:
        block = data.draw(st.sampled_from(self.blocks))
        kind, omitted_bytes = data.draw(st.sampled_from(OutputKind.keys())), data.draw(st.sampled_from([0, 5]))
        output = output if kind == "OUTPUT_KIND_FINAL" else output[:10]
        command = command_pb2.KeepNotes()
        for execution in block.executions[:5]:
            progress = {"value": b"1", "sequence": sequence} if sequence else None
            note = command.notes.add(token=block.token, execution_id=execution, output=output, progress=progress)
            note.MergeFrom(
                Note(output_head=output[:1], omitted_bytes=omitted_bytes, output_kind=kind, warning=output[:1])
            )
        self.node.do(command)

    @precondition(lambda self: self.blocks)
    @rule(data=st.data(), calls=st.lists(st.sampled_from(FLOW_CALLS), min_size=1, max_size=5))
    def act_as_flow(self, data: st.DataObject, calls: list[str]) -> None:
        """Makes the calls of a handler, whose lease may have ended."""
        block = data.draw(st.sampled_from(self.blocks))
        execution, token = block.executions[0], block.token
        lease = {"execution": execution, "token": token}
        create = create_command(due_ms=self.node.now_ms, queue=QUEUES[0])
        commands = {
            "name": command_pb2.SetCleanup(**lease, name="undo", create=create),
            "withdraw": command_pb2.SetCleanup(**lease, name="undo", repeat=1),
            "spawn": command_pb2.SpawnChildren(**lease, upload=1, last=True, create=create),
            "cancel children": command_pb2.CancelChildren(**lease, spawn=1),
            "continue": child_pb2.ContinueAsNewRequest(execution_id=execution, token=token, payload=b"next"),
            "snooze": command_pb2.Fail(failures=[{**lease, "snooze": True, "retry_after_ms": 1}]),
            "cancel": command_pb2.CancelExecution(execution=execution),
        }
        for call in calls:
            self.node.do(commands[call])

    @rule(key=st.sampled_from(["x", "y"]), records_start=st.booleans(), data=st.data())
    def claim(self, key: str, records_start: bool, data: st.DataObject) -> None:
        token = data.draw(st.sampled_from([block.token for block in self.blocks] or [1]))
        claim = command_pb2.ClaimKey(namespace="default", key=key, execution=1, token=token, keep_ms=5_000)
        claim.records_start = records_start
        complete = command_pb2.CompleteKey(namespace="default", key=key, token=token, result=b"r")
        both = command_pb2.ChangeKeys(completions=[complete], claims=[claim])
        self.node.batch(*data.draw(st.sampled_from([[claim], [claim, complete], [both]])))

    @precondition(lambda self: self.blocks)
    @rule(key=st.sampled_from(["", "x", "y"]), cancels=st.booleans(), data=st.data())
    def claim_starts(self, key: str, cancels: bool, data: st.DataObject) -> None:
        block, earlier = (data.draw(st.sampled_from(self.blocks)) for _ in range(2))
        fail, command = command_pb2.Fail(), command_pb2.ClaimStarts()
        request = command.sessions.add(session=block.session).request
        request.claims.add(token=block.token, execution_id=1, key=key, read_key="x")
        for execution in block.executions[:3]:
            request.claims.add(token=block.token, execution_id=execution, key=key)
        for execution in earlier.executions[-1:]:
            request.after.add(token=earlier.token, execution_ids=[execution])
            fail.failures.add(token=earlier.token, execution=execution, permanent=True, cancels=True)
            fail.failures[-1].retry_after_ms = 500 * len(key)
        self.node.batch(*([fail] if cancels else []), command)

    @rule(key=st.sampled_from(["x", "y"]), request_id=st.sampled_from("abc"), is_batch=st.booleans())
    def put_and_read_key(self, key: str, request_id: str, is_batch: bool) -> None:
        once = command_pb2.Once(about=key, key=request_id, fingerprint=bytes(16))
        put = command_pb2.CompleteKey(namespace="default", key=key, result=b"p", put={"keep_ms": 5_000, "once": once})
        read = command_pb2.ClaimKey(namespace="default", key=key, read_only=True)
        self.node.batch(*([command_pb2.ChangeKeys(completions=[put], claims=[read])] if is_batch else [put, read]))

    @rule(seed=st.integers(0, 1_000))
    def write_keys(self, seed: int) -> None:
        rng = random.Random(seed)
        self.node.do(key_writes.command(*[key_writes.drawn(rng) for _ in range(4)]))

    # --- background loops ---

    @rule(limit=st.sampled_from([1, 5, 30, 1_000]))
    def sweep(self, limit: int) -> None:
        self.node.do(command_pb2.Sweep(limit=limit))

    @rule(limit=st.sampled_from([3, 1_000]), executions=st.sampled_from([0, 1]))
    def reclaim(self, limit: int, executions: int) -> None:
        self._remove_history(
            command_pb2.Reclaim(limit=limit, age_ms=900_000, executions=executions, request_id_age_ms=100_000_000)
        )

    @rule(limit=st.sampled_from([3, 1_000]), executions=st.sampled_from([1, 1_000]), stage=st.sampled_from(STAGES))
    def evict(self, limit: int, executions: int, stage: Stage) -> None:
        self._remove_history(
            command_pb2.Evict(limit=limit, executions=executions, value_bytes=1_000, **stage._asdict())
        )

    def _remove_history(self, command: command_pb2.Reclaim | command_pb2.Evict) -> None:
        """Applies the command, and updates the model. A finished job may be removed with its last execution."""
        dead, skipped = self.node.table("dead_letters"), self.node.table("skipped")
        self.node.do(command)
        assert self.node.table("dead_letters") == dead, "nobody has replayed or deleted them"
        kept = {keys.unpack_id(key) for key, _ in self.node.table("executions")}
        gone = [execution for execution in self.states if execution not in kept]
        assert all(self.states[execution] in map(int, TERMINAL) for execution in gone), (
            "an unfinished execution was removed"
        )
        self.states = {execution: state for execution, state in self.states.items() if execution in kept}
        self.succeeded &= kept
        if gone or self.node.table("skipped") != skipped:
            # History was removed, so the jobs' ticks can no longer be accounted for.
            self.series.clear()
        # A job that was cancelled before its first run is removed although no execution was.
        there = {keys.unpack_id(key) for key, _ in self.node.table("jobs")}
        self.series = {job: series for job, series in self.series.items() if job in there}

    # --- invariants ---

    @invariant()
    def notes_go_with_their_executions(self) -> None:
        noted = {key[: keys.ID_BYTES] for name in ("outputs", "progress") for key, _ in self.node.table(name)}
        assert not noted or noted <= dict(self.node.table("executions")).keys()

    @invariant()
    def every_tick_fired_once_or_is_recorded_as_skipped(self) -> None:
        """A tick may also be in the overlap queue. Triggers and backfills do not count as ticks."""
        accounted: dict[int, list[int]] = {job: [] for job in self.series}
        for _, value in self.node.table("executions"):
            row = rows.ExecutionRow.unpack(value)
            if row.job in accounted and row.cause == _OF_SCHEDULE:
                accounted[row.job].append(row.scheduled_for_ms)
        for key, value in self.node.table("extras"):
            if key[8] == keys.EXTRA_WAITING and (job := keys.unpack_id(key[:8])) in accounted:
                scheduled_for_ms, cause, _ = rows.WAITING.unpack_from(value)
                if not cause:
                    accounted[job].append(scheduled_for_ms)
        for job, (first_ms, every_ms) in self.series.items():
            row_of_job = self.node.job(job)
            if row_of_job.state == rows.JOB_CANCELLED:
                continue
            passed = accounted[job]
            for skip_first_ms, skip_last_ms, count, reason in self.node.skipped(job):
                if (skip_first_ms - first_ms) % every_ms == 0 or count > 1:
                    skipped = range(skip_first_ms, skip_last_ms + 1, every_ms)
                    assert len(skipped) == count
                    # A tick that fired but missed its start deadline has both an execution and a skip record.
                    was_too_late = reason == execution_pb2.SKIP_REASON_START_DEADLINE
                    passed += [tick_ms for tick_ms in skipped if not was_too_late or tick_ms not in passed]
            # If a job is awaiting ticks, paused or not, its row has its last processed tick instead of its next one.
            is_over = row_of_job.state == rows.JOB_AWAITING_TICKS or (
                row_of_job.state == rows.JOB_PAUSED and row_of_job.scheduled_for_ms in passed
            )
            until_ms = row_of_job.scheduled_for_ms + is_over
            assert sorted(passed) == list(range(first_ms, until_ms, every_ms)), job

    @invariant()
    def overlap_policies_are_respected(self) -> None:
        unfinished: dict[int, int] = {}
        for _, value in self.node.table("executions"):
            row = rows.ExecutionRow.unpack(value)
            if row.status not in map(int, TERMINAL) and row.cause == _OF_SCHEDULE:
                unfinished[row.job] = unfinished.get(row.job, 0) + 1
        for job, count in unfinished.items():
            settings_of_job = self.node.machine.profile(self.node.job(job).profile)
            if settings_of_job.overlap == job_pb2.OVERLAP_POLICY_ALLOW:
                assert count <= (settings_of_job.overlap_limit or count)
            else:
                assert count == 1

    def finish(self) -> None:
        """Checks that all work finishes once limits and pauses are lifted and a healthy worker runs."""
        node = self.node
        for queue in QUEUES:
            node.do(command_pb2.ResumeQueue(queue=queue))
        for scope in limit_pb2.LimitScope.values():
            for name in ("a", "t", "h", "slow"):
                node.do(command_pb2.DeleteLimit(scope=scope, name=name))
        jobs = [keys.unpack_id(key) for key, _ in node.table("jobs")]
        for job in jobs:
            node.do(command_pb2.ResumeJob(job=job))
        node.advance(7_200_000)
        node.tick(10_000)
        session = node.open_session(*QUEUES, ttl_ms=80_000_000)
        for cycle in range(120):
            node.advance(120_000)
            node.tick(10_000)
            node.fire(10_000)
            leased = node.lease(session, 10_000, *QUEUES)
            if leased.executions:
                node.ack(leased.token, leased.executions)
            if cycle == 20:
                for job in jobs:
                    node.do(command_pb2.CancelJob(job=job))
        node.check()
        states = {value[rows.EXECUTION_STATUS] for _, value in node.table("executions")}
        assert states <= {int(SUCCEEDED), int(DEAD_LETTER), int(CANCELLED)}
        assert node.machine.next_due_ms(range(keys.SHARDS)) is None
        assert not node.table("unfinished")
        assert not node.table("leases")
