"""Applies CreateMany, which has the independent requests of one round that each create one job.

The requests are joined into one CreateJobs, and so are checked and written together. Each keeps its own request id,
trace context, audit record and result. The outcome is that of applying them one by one, except that a request which
fails, or which repeats the name or request id of another, counts as the last.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import groupby
from operator import attrgetter, itemgetter

from google.protobuf.message import DecodeError

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import FATAL, InvalidField, JobKeyTaken, RaftschedError
from raftsched.state.commands.create import CheckedJobs, check_create, write_create
from raftsched.state.context import ApplyContext
from raftsched.state.results import CreatedEach, JobsCreated, KeyConflict, Rejected
from raftsched.state.rules import audit
from raftsched.state.rules.job_keys.checks import set_keys
from raftsched.state.rules.requests import answers, generated_ids, idempotency_keys
from raftsched.state.rules.requests.idempotency_keys import FINGERPRINT_BYTES, Known, checksum_of
from raftsched.store import keys
from raftsched.v1 import audit_pb2

# More would delay the commands behind this one in the log.
MAX_REQUESTS = 2_500
_KEY_BYTES = 32


@dataclass(slots=True)
class _Request:
    position: int
    asked: command_pb2.CreateRequest
    job: command_pb2.NewJob
    name: str
    key: bytes
    fingerprint: bytes
    schedule: bytes
    audit: bytes


def is_single(create: command_pb2.CreateJobs) -> bool:
    """Whether this can be part of a CreateMany: it has a request id, one job, and only what that job refers to."""
    if len(jobs := create.jobs) != 1 or len(create.profiles) != 1 or create.nodes:
        return False
    if (job := jobs[0]).profile or job.upstream_positions or not job.schedule == len(create.schedules) <= 1:
        return False
    if create.HasField("job_keys") and not len(create.job_keys.keys) == len(create.job_keys.policies) == 1:
        return False
    return bool(create.key) and len(create.fingerprint) == FINGERPRINT_BYTES


def request_of(command: command_pb2.Command) -> command_pb2.CreateRequest:
    """Returns the request that stands for a command whose CreateJobs `is_single`."""
    create = command.create_jobs
    return command_pb2.CreateRequest(
        job=create.jobs[0],
        key=keys.idempotency(create.key_namespace, create.key),
        id_tags=generated_ids.tags_of(create.key),
        fingerprint=create.fingerprint,
        profile=create.profiles[0],
        schedule=b"".join([one.SerializeToString() for one in create.schedules]),
        is_delayed=0 in create.delayed,
        job_key="".join(create.job_keys.keys),
        key_policy=b"".join([one.SerializeToString() for one in create.job_keys.policies]),
        trace=command.trace,
        audit=command.audit.SerializeToString(),
    )


def apply_create_many(context: ApplyContext, command: command_pb2.CreateMany) -> CreatedEach:
    """Raises InvalidField only if the command itself is malformed."""
    if (count := len(every := command.requests[:])) > min(MAX_REQUESTS, context.spare_tokens):
        raise InvalidField(f"must be at most {MAX_REQUESTS:,}", field="requests")
    first: list[_Request] = []
    repeating: list[_Request] = []
    seen: set[bytes | str] = set()
    for position, asked in enumerate(every):
        job = asked.job
        one = _Request(position, asked, job, job.name, asked.key, asked.fingerprint, asked.schedule, asked.audit)
        if len(one.key) != _KEY_BYTES or len(one.fingerprint) != FINGERPRINT_BYTES or job.upstream_positions:
            raise InvalidField("must have a request id, and refer to no other request", field=f"requests[{position}]")
        (repeating if one.key in seen or one.name in seen else first).append(one)
        seen.add(one.key)
        if one.name:
            seen.add(one.name)
    _check_nested(first + repeating)
    creation = _Creation(context, command.fire_below)
    creation.create(first)
    for one in repeating:
        creation.create([one])
    return CreatedEach([*map(creation.results.__getitem__, range(count))])


def _check_nested(requests: Sequence[_Request]) -> None:
    try:
        for schedule, policy, record in {(one.schedule, one.asked.key_policy, one.audit) for one in requests}:
            command_pb2.NewSchedule.FromString(schedule)
            command_pb2.KeyPolicy.FromString(policy)
            audit_pb2.AuditRecord.FromString(record)
    except DecodeError:
        raise InvalidField("has a malformed schedule, key policy or audit record", field="requests") from None


class _Creation:
    """One CreateMany while it is applied. `results` has the result of each finished request, by its position."""

    def __init__(self, context: ApplyContext, fire_below: int) -> None:
        self._context = context
        self._fire_below = fire_below
        self.results: dict[int, JobsCreated | KeyConflict | Rejected] = {}

    def create(self, requests: Sequence[_Request]) -> None:
        """Finishes requests whose ids all differ."""
        if self.results:
            self._context.flush()
        known = idempotency_keys.find_each(self._context, [one.key for one in requests])
        for one in requests if known else ():
            if one.key in known:
                checksum = checksum_of((one.job.payload,))
                self.results[one.position] = known[one.key].result_for(one.fingerprint, checksum)
        for one in [one for one in requests if one.name and one.key not in known]:
            if refusal := answers.earlier_refusal(self._context, one.key, one.fingerprint):
                self.results[one.position] = Rejected(refusal)
        if not (new := [one for one in requests if one.position not in self.results]):
            return
        if isinstance(checked := self._check(new), CheckedJobs):
            self._write(new, checked)
        elif len(new) == 1:
            self.results[new[0].position] = checked
            if new[0].asked.id_tags:
                answers.record_taken_name(self._context, new[0].key, new[0].fingerprint, checked.error)
        elif isinstance(checked.error, JobKeyTaken):
            # The requests may conflict with each other, so checking each alone would not find the one to refuse.
            half = len(new) // 2
            self.create(new[:half])
            self.create(new[half:])
        else:
            failing = [one for one in new if _may_conflict(one) and isinstance(self._check([one]), Rejected)]
            alone = {one.position: one for one in failing or new}
            self.create([one for one in new if one.position not in alone])
            for one in alone.values():
                self.create([one])

    def _check(self, requests: Sequence[_Request]) -> CheckedJobs | Rejected:
        try:
            joined, traces = _joined(requests, self._fire_below), [one.asked.trace for one in requests]
            return check_create(self._context, joined, traces=traces, listed=[one.job for one in requests])
        except FATAL:
            raise
        except RaftschedError as error:
            return Rejected(error.with_traceback(None))

    def _write(self, requests: Sequence[_Request], checked: CheckedJobs) -> None:
        context = self._context
        newest_job = context.state.jobs
        created = write_create(context, checked)
        made = [
            JobsCreated([job], False, [True])
            if is_merged
            else JobsCreated(range(job, job + 1), False, (), created.rows)
            for job, is_merged in zip(created.job_ids, created.merged or [False] * len(requests), strict=True)
        ]
        self.results.update(zip(map(attrgetter("position"), requests), made, strict=True))
        known = [
            Known(one.fingerprint, result.job_ids, result.merged, checksum_of((payload,)))
            for one, result, payload in zip(requests, made, checked.jobs.payloads, strict=True)
        ]
        tags = [one.asked.id_tags for one in requests]
        idempotency_keys.remember_each(context, [one.key for one in requests], known, checked.jobs, tags)
        # Adjacent requests with the same caller, namespace and name share an audit record.
        labels = [(one.audit, bool(one.schedule)) for one in requests]
        for (audited, has_schedule), run in groupby(zip(labels, made, strict=True), itemgetter(0)):
            results = [result for _, result in run]
            merged = sum(bool(result.merged) for result in results) if created.merged else 0
            new_jobs = range(newest_job + 1, newest_job + 1 + len(results) - merged)
            newest_job += len(new_jobs)
            if (record := audit_pb2.AuditRecord.FromString(audited)).action:
                context.use_tokens(1)
                audit.record_creates(context, record, new_jobs, results, has_schedule=has_schedule)


def _may_conflict(one: _Request) -> bool:
    """Whether a well-formed request can fail because of other jobs, or of calendars."""
    is_restricted = command_pb2.KeyPolicy.FromString(one.asked.key_policy).queues
    return bool(is_restricted or one.name or one.schedule or one.job.upstreams)


def _joined(requests: Sequence[_Request], fire_below: int) -> command_pb2.CreateJobs:
    """Returns the command for the jobs of all requests. They stay in their requests, and are made to refer to it."""
    joined = command_pb2.CreateJobs(fire_below=fire_below)
    profiles: dict[bytes, int] = {}
    schedules: dict[bytes, int] = {}
    for one in requests:
        one.job.profile = profiles.setdefault(one.asked.profile, len(profiles))
        one.job.schedule = 1 + schedules.setdefault(one.schedule, len(schedules)) if one.schedule else 0
    joined.profiles.extend(profiles)
    joined.schedules.extend(map(command_pb2.NewSchedule.FromString, schedules))
    joined.delayed.extend([at for at, one in enumerate(requests) if one.asked.is_delayed])
    if any(job_keys := [one.asked.job_key for one in requests]):
        set_keys(joined, job_keys, [one.asked.key_policy for one in requests])
    return joined
