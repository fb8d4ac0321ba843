"""Builds a store with any number of each kind of thing, and an example of every command for it."""

from contextlib import closing
from pathlib import Path
from typing import Any

from google.protobuf.descriptor import Descriptor

from raftsched.api.apply.plans import PlanContext
from raftsched.api.apply.resources import plan_all
from raftsched.internal.v1 import alerting_pb2, command_pb2, grants_pb2
from raftsched.model import levels
from raftsched.model.alerts import IMMEDIATE_KINDS, TIMED_KINDS
from raftsched.model.grants import token_hash
from raftsched.model.limits import DAY_MS, HOUR_MS
from raftsched.state.commands.create_many import request_of
from raftsched.state.results import JobsCreated, Leased, Rejected
from raftsched.store import id_columns, keys
from raftsched.store.executions import families
from raftsched.store.queues import history_rows
from raftsched.v1 import access_pb2, apply_pb2, bulk_pb2, job_pb2, limit_pb2
from tests.unit.state.support import backfills, calendars, key_writes
from tests.unit.state.support.alerts import put_channel, put_rule
from tests.unit.state.support.graphs import graph_command
from tests.unit.state.support.job_keys import send_command
from tests.unit.state.support.key_writes import write
from tests.unit.state.support.machines import (
    ALL_SHARDS,
    MINUTE_MS,
    QUEUE,
    START_MS,
    Node,
    create_command,
    minutely,
    profile,
)
from tests.unit.state.support.named_schedules import change_command
from tests.unit.state.support.updates import update

OPERATIONS = {one.name: one.message_type for one in command_pb2.Command.DESCRIPTOR.oneofs_by_name["op"].fields}
# The name of the calendar, limit, grant and so on that the examples address.
_NAME = "n0"
_TICKS_MS = minutely(5, first=600)
_BULK_ACTION = bulk_pb2.BulkAction(kind=bulk_pb2.BULK_KIND_PAUSE_JOBS, newest_id=1).SerializeToString()
# Each example asks for this much work, which even the smallest store has.
_LIMIT = 5


def grow(directory: Path, size: int) -> dict[str, Any]:
    """Writes the store, and returns the examples by the names of their commands.

    Nothing in the store has expired, and only a few jobs are due.
    """
    node = Node(directory)
    with closing(node.machine):
        job = _add_history(node, size)
        _add_resources(node, size, job)
        _add_families(node, size)
        _add_job_keys(node, size)
        _add_backlog(node, size)
        examples = _examples(node, job)
        node.machine.commit()
    return examples


def _do(node: Node, *operations: Any) -> None:
    assert not [result for result in node.batch(*operations) if isinstance(result, Rejected)]


def _add_history(node: Node, size: int) -> int:
    """Adds finished executions, dead letters and retries. Returns a cron job that has run `size` times."""
    rules = (put_rule(kind, DAY_MS, name=f"r{kind}", channels=["ops"]) for kind in (*IMMEDIATE_KINDS, *TIMED_KINDS))
    _do(node, put_channel(), *rules)
    (job,) = node.create(ticks_ms=_TICKS_MS, overlap=job_pb2.OVERLAP_POLICY_ALLOW)
    session = node.open_session(ttl_ms=HOUR_MS)
    _do(node, *[command_pb2.TriggerJob(job=job, key=f"t{number}") for number in range(size)])
    for settings in ({}, {"retention_age_ms": DAY_MS}, {"retention_executions": 2, "every_ms": DAY_MS}):
        node.create(size, payloads=[b"payload"] * size, **settings)
    node.fire(10_000)
    while (block := node.lease(session)).executions:
        node.ack(block.token, block.executions)
    for permanent in (True, False):
        block = node.run(session, size, initial_backoff_ms=HOUR_MS, max_backoff_ms=HOUR_MS)
        node.fail(block.token, block.executions, permanent=permanent)
    return job


def _add_resources(node: Node, size: int, job: int) -> None:
    block = node.run(node.open_session(ttl_ms=HOUR_MS), size, run_timeout_ms=HOUR_MS)
    for number, execution in enumerate(block.executions):
        name = f"n{number}"
        _do(
            node,
            create_command(
                ticks_ms=_TICKS_MS, expression=f"{number % 60} {number // 60} * * *", names=[name], key=name
            ),
            create_command(queue=name),
            graph_command([[], [0]], names="ab", every_ms=DAY_MS, due_ms=START_MS + DAY_MS),
            calendars.put("2030-01-01", name=name),
            command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_TENANT, name=name, concurrency=9, weight=1),
            command_pb2.PauseQueue(queue=name),
            command_pb2.OpenSession(worker=name, queues=[name], ttl_ms=HOUR_MS),
            command_pb2.ClaimKey(namespace="default", key=name, execution=execution, token=block.token, keep_ms=DAY_MS),
            key_writes.command(write("PUT", f"{name}/put", "all"), write("JOIN", name, name)),
            _timings(node, name, batch=2 + number),
            _grant(name),
            _grant(f"{name}-2"),
        )
    _do(node, key_writes.command(write("PUT", "large", value=key_writes.LARGE)))
    for change in (command_pb2.PauseJob, command_pb2.CancelJob):
        _do(node, *[change(job=one) for one in node.create(size, due_ms=START_MS + DAY_MS)])
    _do(node, *_deployment(node, [f"declared{number}" for number in range(size)]))
    _do(node, backfills.create(node, job, backfills.earlier(size), interval_ms=HOUR_MS))


def _add_families(node: Node, size: int) -> None:
    """Adds parents that wait, each with a child and a signal."""
    node.create(size, queue="parents")
    while (due_ms := node.machine.next_due_ms(ALL_SHARDS)) is not None and due_ms <= node.now_ms:
        node.fire()
    block = node.lease(node.open_session("parents", ttl_ms=HOUR_MS), size, "parents")
    _do(node, *[_spawn(execution, block.token) for execution in block.executions])
    _do(node, *[command_pb2.SignalJob(job=job, signal="text") for job in block.jobs])
    node.ack(block.token, block.executions)
    while families.has_work(node.machine.view()):
        node.tick()


def _add_job_keys(node: Node, size: int) -> None:
    """Adds keys, each with a job that has begun and a job behind it."""
    session = node.open_session("keyed", ttl_ms=HOUR_MS)
    for number in range(size):
        send = send_command([f"n{number}"], queue="keyed")
        fire = command_pb2.Fire(shards=ALL_SHARDS, limit=1_000)
        _do(node, send, fire, command_pb2.Lease(session=session, queues=["keyed"], limit=1), send)


def _spawn(execution: int, token: int, key: str = "") -> command_pb2.SpawnChildren:
    create = create_command(due_ms=START_MS + DAY_MS)
    return command_pb2.SpawnChildren(execution=execution, token=token, key=key, upload=1, create=create, last=True)


def _add_backlog(node: Node, size: int) -> None:
    """Adds ready executions: in one lane, of many tenants, with many keys, and with one key that all tenants share."""
    names = [f"n{number}" for number in range(size)]
    node.create(size, start_deadline_ms=HOUR_MS)
    node.create(size, tenants=names)
    node.create(size, tenants=names, concurrency_key="shared", concurrency_limit=1)
    _do(node, *[create_command(concurrency_key=name, concurrency_limit=1) for name in names])
    while (due_ms := node.machine.next_due_ms(ALL_SHARDS)) is not None and due_ms <= node.now_ms:
        node.fire()
    node.tick()


def _timings(node: Node, handler: str, batch: int) -> command_pb2.RecordTimings:
    bucket_ms, figures = history_rows.bucket_of(node.now_ms), [history_rows.Figures(waits=1).pack()]
    command = command_pb2.RecordTimings(batch=batch, bucket_ms=bucket_ms, queues=[QUEUE], figures=figures)
    command.by_handler.add(namespace="default", handler=handler, base_ms=bucket_ms, cells=keys.pack_id(1))
    return command


def _grant(name: str) -> grants_pb2.PutGrant:
    grant = access_pb2.Grant(name=name, kind=access_pb2.GRANT_KIND_TOKEN, role=access_pb2.ROLE_ADMIN)
    return grants_pb2.PutGrant(grant=grant, token_sha256=token_hash(name))


def _deployment(node: Node, names: list[str]) -> list[command_pb2.Ensure]:
    jobs = [job_pb2.Job(name=name, handler="h", interval={"every": {"seconds": 86_400}}) for name in names]
    request = apply_pb2.ApplyRequest(namespace="default", application="shop", jobs=jobs)
    return [plan.change for _, plan in plan_all(request, PlanContext.of(request, node.machine.view(), node.now_ms))]


def _examples(node: Node, job: int) -> dict[str, Any]:
    """Fills each command's fields by their names, and then sets those for which the usual value does not fit."""
    session = node.open_session(QUEUE, "own", ttl_ms=HOUR_MS)
    node.create(2 + _LIMIT, queue="own", initial_backoff_ms=MINUTE_MS)
    node.fire()
    dead, failed, block = (node.lease(session, count, "own") for count in (1, 1, _LIMIT))
    node.fail(dead.token, dead.executions, permanent=True)
    node.fail(failed.token, failed.executions)
    # Under ALLOW, a cancel, update or delete searches the job's own latest 1,000 runs. They get a job without any, and
    # test_growth.py varies the history.
    plain, deleted = node.create(2, ticks_ms=_TICKS_MS)
    (one_off, *_) = node.create(_LIMIT)
    graph = graph_command([[], [0]], names="ab", every_ms=DAY_MS, due_ms=START_MS + DAY_MS)
    usual = _usual_values(node, job, block) | {"workflow": {"id": node.want(JobsCreated, graph).job_ids[0]}}
    spare = put_channel()
    spare.channel.name = _NAME
    _do(
        node,
        spare,
        _filled(OPERATIONS["test_alert_channel"], usual),
        command_pb2.DeleteJob(job=deleted),
        put_rule(min(IMMEDIATE_KINDS), name=_NAME),
        command_pb2.CreateBulkAction(action=_BULK_ACTION, key="first", fingerprint=bytes(16)),
        command_pb2.PauseJob(job=one_off),
        _filled(OPERATIONS["claim_key"], usual),
        _spawn(block.executions[0], block.token),
    )
    times = id_columns.pack_ids([node.now_ms] * _LIMIT)
    dead_letters = {"executions": id_columns.pack_ids(dead.executions)}
    start = {"token": block.token, "execution_id": block.executions[0], "key": "new", "read_key": _NAME}
    special: dict[str, Any] = {
        "create_many": command_pb2.CreateMany(
            requests=[
                request_of(command_pb2.Command(create_jobs=create_command(names=[name], key=name)))
                for name in ("many 1", "many 2")
            ]
        ),
        "create_jobs": create_command(2, names="ab", key="new", ticks_ms=_TICKS_MS, expression="@daily", tenant="new"),
        "create_each": command_pb2.CreateEach(
            create=send_command([_NAME, "new"], if_running=job_pb2.IF_RUNNING_REPLACE),
            keys=bytes(range(64)),
            fingerprints=bytes(32),
        ),
        "cancel_jobs_by_key": {"handler": "h", "key": _NAME, "queues": []},
        "update_job": update(node, plain, priority=7, payload=b"other"),
        "ensure": _deployment(node, ["new"])[0],
        "create_backfill": backfills.create(node, plain, backfills.earlier(_LIMIT)),
        "put_calendar": calendars.put("2031-01-01", name="new"),
        "put_alert_rule": put_rule(min(IMMEDIATE_KINDS)),
        "put_alert_channel": {"channel": {"name": "new", "email": "new@example.com"}},
        "report_alerts": alerting_pb2.ReportAlerts(seen_index=node.machine.applied_index, seen_term=1, resolved=[1]),
        "put_grant": _grant("new"),
        "revoke_grant": {"namespace": ""},
        "open_session": {"namespace": ""},
        "write_keys": key_writes.command(write("PUT", "large", "all"), write("CLEAR", "", "all")),
        "claim_starts": command_pb2.ClaimStarts(sessions=[{"session": session, "request": {"claims": [start]}}]),
        "set_slots": {"sessions": [{"session": session, "slots": 3}]},
        "report_schedules": {"session_namespace": "", "report": {"schedules": [{"name": _NAME}]}},
        "ack": {"started_ms": times, "ended_ms": times},
        "fail": {"blocks": []},
        "cancel_job": {"job": plain, "dropped": []},
        "delete_job": {"job": plain},
        "resume_job": {"job": one_off},
        "reschedule_job": {"job": one_off + 1},
        "retry_now": {"job": 0, "execution": failed.executions[0]},
        "replay_dead_letters": dead_letters,
        "discard_dead_letters": dead_letters,
        "reclaim": {"executions": 2},
        "evict": {"executions": 2, "value_bytes": 1_000},
        "record_timings": _timings(node, _NAME, batch=1),
        "change_schedules": change_command(
            node.now_ms,
            *({"name": name, "save": {"interval": {"every": {"seconds": at + 1}}}} for at, name in enumerate("aab")),
            {"name": "a", "paused": True},
            {"name": "b", "remove": True},
            key=b"new",
        ),
        "record_answer": {"call": b"call", "request_id": "id"},
        "close_circuits": command_pb2.CloseCircuits(handler="h"),
        "resume_queue": {"queue": _NAME},
        "delete_calendar": {"replaced": calendars.version(node, _NAME)},
        "replace_ticks": {"rules": {"time_zone_database": "2099a"}},
        "spawn_children": _spawn(block.executions[0], block.token, "new"),
        "cancel_children": {"spawn": 1},
        "amend_journal": {"execution_id": block.executions[0], "unhandled_spawns": [1], "patch": "new"},
        "set_cleanup": {"name": "undo", "create": _spawn(block.executions[0], block.token, "new").create},
        "continue_as_new": {"execution_id": block.executions[1]},
        "signal_job": {"signal": "text"},
        "create_bulk_action": {"action": _BULK_ACTION},
    }
    return {
        name: _filled(kind, usual | own) if isinstance(own := special.get(name, {}), dict) else own
        for name, kind in OPERATIONS.items()
    }


def _usual_values(node: Node, job: int, block: Leased) -> dict[str, Any]:
    return {
        **dict.fromkeys(("age_ms", "request_id_age_ms", "audit_age_ms", "event_age_ms", "keep_ms", "ttl_ms"), HOUR_MS),
        **dict.fromkeys(("action", "backfill", "batch", "concurrency", "node", "number", "passed_after", "weight"), 1),
        **dict.fromkeys(("token", "dropped_token"), block.token),
        **dict.fromkeys(("execution", "execution_id"), block.executions[0]),
        **dict.fromkeys(("key", "output", "worker", "message_id"), "text"),
        "executions": id_columns.pack_ids(block.executions),
        "held_tokens": keys.pack_id(block.token),
        "session": block.session,
        "job": job,
        "jobs": [job],
        "items": [job],
        "schedule": node.job(job).schedule,
        "after_ms": _TICKS_MS[-1],
        "ticks_ms": [_TICKS_MS[-1] + MINUTE_MS],
        "due_ms": START_MS + HOUR_MS,
        "profiles": [profile(queue="new").SerializeToString()],
        "name": _NAME,
        "namespace": "default",
        "queue": QUEUE,
        "queues": [QUEUE],
        "handlers": ["other"],
        "channel": _NAME,
        "attempt": 1,
        "address": "127.0.0.1:7101",
        "sequence": 1,
        "limit": _LIMIT,
        "level": levels.HIGHEST,
        "shards": ALL_SHARDS,
        "owners": [1] * keys.SHARDS,
        "scope": limit_pb2.LIMIT_SCOPE_TENANT,
        "mode": access_pb2.ACCESS_MODE_ENFORCE,
        "fingerprint": bytes(16),
    }


def _filled(kind: Descriptor, values: dict[str, Any]) -> Any:
    """Returns a message with those of the values for which it has fields, and one item in each list of messages."""
    message = kind._concrete_class(**{field.name: values.get(field.name) for field in kind.fields})
    for field in kind.fields:
        if field.message_type and field.name not in values and hasattr(items := getattr(message, field.name), "add"):
            items.append(_filled(field.message_type, values))
    return message
