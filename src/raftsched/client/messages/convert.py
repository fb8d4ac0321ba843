"""Converts the SDK's core values to protobuf messages and back.

A `…_message` function builds a message and raises InvalidField for a bad argument. A `…_value` function decodes one.
"""

import dataclasses
from collections.abc import Callable, Hashable, Iterable, Mapping
from functools import lru_cache, partial
from operator import attrgetter
from typing import Any

from raftsched.client.errors import InvalidField
from raftsched.client.messages.convert_schedules import SCHEDULE_FIELDS, recurrence, set_one_off, set_rule, set_schedule
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.fields import (
    assign,
    duration_value,
    enum_value,
    extend,
    member_name,
    optional_time,
    require,
    set_duration,
    set_labels,
    time_value,
    within,
)
from raftsched.client.messages.payloads import encode_payload
from raftsched.client.messages.plain_settings import plain_settings, set_plain_settings
from raftsched.client.types import cluster_values, values
from raftsched.client.types.policies import IfRunning, IfWaiting
from raftsched.client.types.progress import Progress, progress_value
from raftsched.client.types.runs import run_value
from raftsched.client.types.schedules import CalendarRule, CalendarUse, FoldPolicy, GapPolicy
from raftsched.v1 import cluster_pb2, dedup_pb2, execution_pb2, job_pb2, limit_pb2, workflow_pb2

_MAX_CACHED_PARTS = 50_000

# These settings often differ from job to job, so they are set individually instead of being part of the cache key.
_PER_JOB_SETTINGS = ("tenant", "concurrency_key")
_NO_SETTINGS = ("name", "key", "payload", "labels", *_PER_JOB_SETTINGS, *SCHEDULE_FIELDS)
_setting_values = attrgetter(
    *(field.name for field in dataclasses.fields(values.JobSpec) if field.name not in _NO_SETTINGS)
)
_schedule_values = attrgetter(*(name for name in SCHEDULE_FIELDS if name not in ("run_at", "delay")))


def job_message(spec: values.JobSpec, namespace: str, *, needs_schedule: bool = True) -> job_pb2.Job:
    """Builds the Job message for one spec; see JobEncoder. Raises InvalidField."""
    JobEncoder(namespace, needs_schedule=needs_schedule).fill(job := job_pb2.Job(), spec)
    return job


class JobEncoder:
    """Converts specs to Job messages. It converts each distinct schedule and each distinct set of settings only once.

    `namespace` is used if a spec has none. With `needs_schedule`, a spec without a schedule runs once, now.
    """

    def __init__(self, namespace: str, *, needs_schedule: bool = True) -> None:
        self._settings = _PartCache(partial(_set_shared_settings, namespace=namespace))
        self._schedules = _PartCache(partial(set_schedule, is_needed=needs_schedule))

    def fill(self, job: job_pb2.Job, spec: values.JobSpec) -> None:
        """Sets the fields of an empty message. Raises InvalidField."""
        # `datetime.fold`, which says whether a repeated local time is the first or the second, is part of the cache
        # key. Datetimes that differ only in it compare equal, but are an hour apart.
        folds = getattr(spec.start, "fold", 0), getattr(spec.end, "fold", 0)
        schedule = _schedule_values(spec), folds, spec.run_at is None, spec.delay is None
        settings = self._settings.of(_setting_values(spec), spec)[2]
        run_at, delay, when = self._schedules.of(schedule, spec)
        job.MergeFromString(settings + when)
        if spec.run_at is not run_at or spec.delay is not delay:
            set_one_off(job, spec)
        if spec.tenant:
            assign(job, "tenant", spec.tenant)
        if spec.concurrency_key:
            assign(job, "concurrency_key", spec.concurrency_key)
        _set_per_job_fields(job, spec)


class _PartCache:
    """A cache of serialized partial Job messages.

    A *part* is either a job's schedule or its shared settings, and `fill` sets that part's fields from a spec.
    """

    def __init__(self, fill: Callable[[job_pb2.Job, values.JobSpec], None]) -> None:
        self._fill = fill
        self._known: dict[Hashable, tuple[object, object, bytes]] = {}

    def of(self, key: Hashable, spec: values.JobSpec) -> tuple[object, object, bytes]:
        """Returns `run_at` and `delay` of the first spec with this key, and that spec's serialized part.

        The key omits the values of these two, so the caller must set them again if its spec has other values.
        """
        try:
            return self._known[key]
        except KeyError:
            is_key = True
        except TypeError:
            # The key contains a list, which is unhashable and may have changed since the last spec, so skip the cache.
            is_key = False
        self._fill(job := job_pb2.Job(), spec)
        part = spec.run_at, spec.delay, job.SerializeToString()
        if is_key:
            if len(self._known) == _MAX_CACHED_PARTS:
                self._known.clear()
            self._known[key] = part
        return part


def _set_per_job_fields(job: job_pb2.Job, spec: values.JobSpec) -> None:
    if spec.payload is not None:
        job.payload, content_type = encode_payload(spec.payload)
        if not spec.content_type:
            job.content_type = content_type
    if spec.name is not None:
        if not spec.name:
            raise InvalidField("must not be empty; leave it out for a job without a name", field="name")
        assign(job, "name", spec.name)
    if spec.key is not None:
        if spec.key == "":
            raise InvalidField("must not be empty; leave it out for a job without a key", field="key")
        assign(job, "key", spec.key)
    if spec.labels:
        set_labels(job, spec.labels)


def _set_shared_settings(job: job_pb2.Job, spec: values.JobSpec, namespace: str) -> None:
    assign(job, "namespace", spec.namespace or namespace)
    if spec.handler:
        assign(job, "handler", spec.handler)
    if spec.content_type:
        assign(job, "content_type", spec.content_type)
    set_plain_settings(job, spec)
    for name in _PER_JOB_SETTINGS:
        job.ClearField(name)
    if spec.if_waiting is not IfWaiting.UNSPECIFIED:
        assign(job, "if_waiting", f"IF_WAITING_{member_name(IfWaiting, spec.if_waiting, 'if_waiting')}")
    if spec.if_running is not IfRunning.UNSPECIFIED:
        assign(job, "if_running", f"IF_RUNNING_{member_name(IfRunning, spec.if_running, 'if_running')}")
    if spec.max_delay is not None:
        set_duration(job.max_delay, spec.max_delay, "max_delay")
    if spec.retry is not None:
        require(spec.retry, values.RetryPolicy, "retry")
        with within("retry"):
            set_retry(job.retry, spec.retry)
    if spec.retention is not None:
        require(spec.retention, values.Retention, "retention")
        with within("retention"):
            _set_retention(job.retention, spec.retention)


def job_value(job: job_pb2.Job, *, existed: bool = False, merged: bool = False) -> values.Job:
    schedule = job.WhichOneof("schedule")
    return values.Job(
        id=job.id,
        namespace=job.namespace,
        name=job.name,
        handler=job.handler,
        payload=job.payload,
        content_type=job.content_type,
        labels=dict(job.labels),
        run_at=time_value(job.run_at) if schedule == "run_at" else None,
        cron=job.cron.expression if schedule == "cron" else None,
        every=duration_value(job.interval.every) if schedule == "interval" else None,
        time_zone=job.cron.time_zone or "UTC" if schedule == "cron" else "",
        start=optional_time(recurrence(job), "start"),
        end=optional_time(recurrence(job), "end"),
        more_crons=tuple(job.cron.more_expressions),
        exclude=tuple(job.cron.exclude),
        gap=enum_value(GapPolicy, job_pb2.GapPolicy.Name, job.cron.gap, "GAP_POLICY_"),
        fold=enum_value(FoldPolicy, job_pb2.FoldPolicy.Name, job.cron.fold, "FOLD_POLICY_"),
        calendars=tuple(
            CalendarUse(use.calendar, enum_value(CalendarRule, job_pb2.CalendarRule.Name, use.rule, "CALENDAR_RULE_"))
            for use in job.cron.calendars
        ),
        retry=_retry_value(job.retry.SerializeToString()),
        state=enum_value(values.JobState, job_pb2.JobState.Name, job.state, "JOB_STATE_"),
        create_time=optional_time(job, "create_time"),
        next_run_time=optional_time(job, "next_run_time"),
        last_execution_id=job.last_execution_id or None,
        cancel_time=optional_time(job, "cancel_time"),
        existed=existed,
        merged=merged,
        key=job.key or None,
        sends=job.sends,
        omitted_payload_bytes=job.omitted_payload_bytes,
        payload_preview=job.payload_preview,
        **plain_settings(job),
        etag=job.etag,
        depends_on=tuple(job.dependencies.job_ids),
        rule=_rule(job.dependencies.rule),
        workflow_id=job.workflow_id or None,
        workflow_name=job.workflow_name,
        step=job.step,
        pause_note=job.pause_note,
        wait_reason=job.wait_reason,
        awaits_replay=job.awaits_replay,
        earlier_ids=tuple(job.earlier_ids),
        last_run=run_value(job.last_run) if job.HasField("last_run") else None,
        recent_runs=tuple(map(run_value, job.recent_runs)),
        unsuccessful_run=run_value(job.unsuccessful_run) if job.HasField("unsuccessful_run") else None,
        parent=from_message(values.Parent, job.parent) if job.HasField("parent") else None,
        children=from_message(values.ChildCounts, job.children) if job.HasField("children") else None,
        pause_time=optional_time(job, "pause_time"),
        retention=values.Retention(
            max_age=duration_value(job.retention.max_age) if job.retention.HasField("max_age") else None,
            max_executions=job.retention.max_executions,
        ),
    )


# Cached, because most jobs share a few policies, and decoding one is a sixth of the cost of decoding a job.
@lru_cache(maxsize=256)
def _retry_value(serialized: bytes) -> values.RetryPolicy:
    retry = job_pb2.RetryPolicy.FromString(serialized)
    return values.RetryPolicy(
        max_attempts=retry.max_attempts,
        initial_backoff=duration_value(retry.initial_backoff),
        max_backoff=duration_value(retry.max_backoff),
        multiplier=retry.multiplier,
        jitter=retry.jitter,
        backoff=enum_value(values.Backoff, job_pb2.Backoff.Name, retry.backoff, "BACKOFF_"),
        max_elapsed=duration_value(retry.max_elapsed) if retry.HasField("max_elapsed") else None,
        non_retryable_errors=tuple(retry.non_retryable_errors),
    )


def node_message(node: values.Node, namespace: str) -> workflow_pb2.WorkflowNode:
    """Builds the message for one step of a workflow. Raises InvalidField."""
    message = workflow_pb2.WorkflowNode()
    assign(message, "name", node.name)
    with within("job"):
        message.job.CopyFrom(job_message(node.job, namespace, needs_schedule=not node.depends_on))
    extend(message, "depends_on", node.depends_on)
    set_rule(message, node.rule)
    return message


def node_value(node: workflow_pb2.WorkflowNode) -> values.NodeState:
    return values.NodeState(
        name=node.name,
        job=job_value(node.job) if node.HasField("job") else None,
        depends_on=tuple(node.depends_on),
        rule=_rule(node.rule),
    )


def execution_value(execution: execution_pb2.Execution) -> values.Execution:
    return values.Execution(
        id=execution.id,
        job_id=execution.job_id,
        scheduled_for=time_value(execution.scheduled_for),
        state=enum_value(values.ExecutionState, execution_pb2.ExecutionState.Name, execution.state, "EXECUTION_STATE_"),
        attempt=execution.attempt,
        lost_leases=execution.lost_leases,
        fire_time=optional_time(execution, "fire_time"),
        lease_time=optional_time(execution, "lease_time"),
        start_time=optional_time(execution, "start_time"),
        end_time=optional_time(execution, "end_time"),
        token=execution.token,
        worker=execution.worker,
        error=execution.error,
        retry_time=optional_time(execution, "retry_time"),
        replayed_as=execution.replayed_as or None,
        cause=enum_value(values.ExecutionCause, execution_pb2.ExecutionCause.Name, execution.cause, "EXECUTION_CAUSE_"),
        cancel_requested=execution.cancel_requested,
        wait_reason=execution.wait_reason,
        superseded_reason=execution.superseded_reason,
        payload_preview=execution.payload_preview,
        job_name=execution.job_name,
        workflow_id=execution.workflow_id or None,
        workflow_name=execution.workflow_name,
        step=execution.step,
        namespace=execution.namespace,
        handler=execution.handler,
        queue=execution.queue,
        error_class=execution.error_class,
        failure_group=execution.failure_group,
        change_time=optional_time(execution, "change_time"),
        discarded=execution.discarded,
        attempts=tuple(map(partial(from_message, values.Attempt), execution.attempts)),
        parent=from_message(values.Parent, execution.parent) if execution.HasField("parent") else None,
        children=from_message(values.ChildCounts, execution.children) if execution.HasField("children") else None,
        waiting=from_message(values.Waiting, execution.waiting) if execution.HasField("waiting") else None,
        journal=from_message(values.JournalSummary, execution.journal) if execution.HasField("journal") else None,
        progress=_progress(execution.progress) if execution.HasField("progress") else None,
    )


def _progress(progress: execution_pb2.Progress) -> Progress:
    return progress_value(progress, attempt=progress.attempt, report_time=optional_time(progress, "report_time"))


def occurrence_value(occurrence: execution_pb2.Occurrence) -> values.Occurrence:
    execution = execution_value(occurrence.execution) if occurrence.HasField("execution") else None
    return from_message(values.Occurrence, occurrence, execution=execution)


def claim_value(response: dedup_pb2.ClaimResponse) -> values.KeyClaim:
    return values.KeyClaim(
        claimed=response.claimed,
        completed=response.completed,
        result=response.result,
        owner_token=response.owner_token,
        expire_time=optional_time(response, "expire_time"),
    )


def dead_letter_value(dead: execution_pb2.DeadLetter) -> values.DeadLetter:
    return from_message(values.DeadLetter, dead, execution=execution_value(dead.execution))


def status_value(status: cluster_pb2.GetStatusResponse) -> cluster_values.ClusterStatus:
    # A response without `kept` omits all counts. Their fields cannot tell that from 0.
    counts = {name: getattr(status, name) for name in ("jobs", "executions", "dead_letters")}
    return from_message(
        cluster_values.ClusterStatus,
        status,
        **(counts if status.HasField("kept") else dict.fromkeys(counts)),
        clock_ahead=duration_value(status.clock_ahead) or None,
        clock_set_back_by=duration_value(status.clock_set_back_by) or None,
    )


def fill_limit(
    message: limit_pb2.Limit | limit_pb2.DeleteLimitRequest, scope: values.LimitScope, fields: Mapping[str, Any]
) -> None:
    """Sets a limit's scope and the given fields. Raises InvalidField."""
    assign(message, "scope", f"LIMIT_SCOPE_{member_name(values.LimitScope, scope, 'scope')}")
    for field, value in fields.items():
        assign(message, field, value)


def node_values(nodes: Iterable[cluster_pb2.Node]) -> tuple[cluster_values.NodeStatus, ...]:
    return tuple(from_message(cluster_values.NodeStatus, node) for node in nodes)


def _rule(rule: job_pb2.DependencyRule) -> values.DependencyRule:
    return enum_value(values.DependencyRule, job_pb2.DependencyRule.Name, rule, "DEPENDENCY_RULE_")


def _set_retention(message: job_pb2.Retention, retention: values.Retention) -> None:
    # Send the message even if it stays empty, so that the field counts as set. The cluster then applies its default
    # retention.
    message.SetInParent()
    if retention.max_age is not None:
        set_duration(message.max_age, retention.max_age, "max_age")
    assign(message, "max_executions", retention.max_executions)


def set_retry(message: job_pb2.RetryPolicy, retry: values.RetryPolicy) -> None:
    # On the wire, 0 means "unset", so a node would use the default.
    if retry.max_attempts == 0:
        raise InvalidField("must be at least 1, which means no retries", field="max_attempts")
    if retry.multiplier == 0:
        raise InvalidField("must be at least 1, which means a constant delay", field="multiplier")
    for name in ("max_attempts", "multiplier", "jitter"):
        if (number := getattr(retry, name)) is not None:
            assign(message, name, number)
    for name in ("initial_backoff", "max_backoff", "max_elapsed"):
        if (duration := getattr(retry, name)) is not None:
            set_duration(getattr(message, name), duration, name)
    if retry.backoff is not None and retry.backoff is not values.Backoff.UNSPECIFIED:
        assign(message, "backoff", f"BACKOFF_{member_name(values.Backoff, retry.backoff, 'backoff')}")
    extend(message, "non_retryable_errors", retry.non_retryable_errors)
