"""Evaluates the filter fields by which a sender finds its job: `arguments`, `text`, `payload_contains` and `key`.

A payload may have megabytes, and a search cannot stop within one. So a search for which `reads_payloads` is true must
run neither on the core thread nor on the event loop. It gives way to those before each read of payloads.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import partial
from itertools import count, islice

from raftsched.inputs.shell_payloads import hidden_form
from raftsched.model import payload_text
from raftsched.model.handler_sets import SHELL_HANDLER
from raftsched.model.payload_arguments import Arguments
from raftsched.state.queries.jobs import get_profile
from raftsched.store import keys, rows
from raftsched.store.environment import Table, View
from raftsched.store.files import large_values
from raftsched.store.jobs import job_table, key_rows, movable_payloads, payloads
from raftsched.store.jobs.shell_commands import PAYLOAD_BYTES
from raftsched.store.jobs.step_names import jobs_between_workflows, step_name
from raftsched.v1 import execution_pb2, job_pb2

Filter = job_pb2.JobFilter | execution_pb2.ExecutionFilter
# A payload's table and key, and whether only its hidden form may be read.
Source = tuple[Table, bytes, bool]

TEXT_FIELDS = ("text", "payload_contains", "key")
# Payloads up to this size are read in batches. A larger one is read on its own, in parts.
_SMALL_BYTES = 2_048
_BATCH_JOBS = 64
_PART_BYTES = 16_384
# Parsing one character of JSON counts like reading this much.
_BYTES_PER_CHARACTER = 64


def is_used(wanted: Filter) -> bool:
    return bool(wanted.key) or reads_payloads(wanted)


def reads_payloads(wanted: Filter) -> bool:
    return bool(wanted.text or wanted.payload_contains or wanted.arguments)


def job_preview(view: View, job: int) -> str:
    return _preview(view, view.tables.payloads, keys.pack_id(job))


def execution_preview(view: View, execution: int, execution_row: bytes) -> str:
    """Returns the preview of the payload that the execution runs with; empty if that is no longer stored."""
    return _preview(view, *place_of_payload(view, execution, execution_row))


def _preview(view: View, table: Table, key: bytes) -> str:
    return payload_text.preview(view.get_part(table, key, 0, payload_text.PREVIEW_BYTES) or b"")


def place_of_payload(view: View, execution: int, execution_row: bytes) -> tuple[Table, bytes]:
    """Returns the table and key of the execution's payload. No row has that key if an update has replaced it."""
    if execution_row[rows.EXECUTION_CAUSE] & rows.OWN_PAYLOAD:
        return view.tables.execution_payloads, movable_payloads.key_of(view, keys.pack_id(execution))
    packed_job = execution_row[rows.EXECUTION_JOB]
    return view.tables.payloads, keys.NO_JOB if payloads.is_before_change(view, packed_job, execution) else packed_job


def is_hidden(view: View, wanted: Filter, profile: bytes) -> bool:
    """Whether the filter may see only the hidden form of a payload with this profile."""
    if not wanted.HasField("command_queues"):
        return False
    settings = get_profile(view, profile)
    return settings.handler == SHELL_HANDLER and settings.queue not in wanted.command_queues.names


def parts_of(view: View, table: Table, key: bytes, hidden: bool) -> Iterator[bytes]:
    """Yields a payload in parts. With `hidden`, yields the hidden form that lists show for it."""
    if hidden:
        view.pace.give_way()
        if beginning := view.get_part(table, key, 0, PAYLOAD_BYTES):
            _on_parsed(view, min(len(beginning), _SMALL_BYTES))
            yield hidden_form(beginning)
        return
    for start in count(0, _PART_BYTES):
        view.pace.give_way()
        if not (part := view.get_part(table, key, start, start + _PART_BYTES)):
            return
        yield part


def _on_parsed(view: View, characters: int) -> None:
    view.read_bytes += characters * _BYTES_PER_CHARACTER
    view.pace.give_way()


class Contents:
    """Evaluates these fields of one filter. It caches its lookups, so it must not be used after the store changes.

    What it reads of payloads counts in `View.read_bytes`, and so towards the cost of the search.
    """

    def __init__(self, view: View, wanted: Filter) -> None:
        self._view, self._wanted, self._key = view, wanted, wanted.key
        self._text = payload_text.phrase_of(wanted.text) if wanted.text else None
        self._part = payload_text.phrase_of(wanted.payload_contains) if wanted.payload_contains else None
        self._arguments = Arguments(wanted.arguments, partial(_on_parsed, view)) if wanted.arguments else None
        # Whether a payload has the arguments.
        self._with_arguments: dict[Source, bool] = {}
        # Whether `text` is in the handler, by profile, and whether a phrase is in a payload.
        self._in_handler: dict[bytes, bool] = {}
        self._in_payload: dict[tuple[payload_text.Phrase, Source], bool] = {}
        # A range of job ids that belong to no workflow.
        self._no_steps = range(0)

    @property
    def reads_rows(self) -> bool:
        """Whether `candidate_jobs` rules out more than `with_key_and_payload`."""
        return self._text is not None

    def with_key_and_payload(self, jobs: Collection[bytes]) -> set[bytes]:
        """Returns the jobs that batched reads of their keys and payloads cannot rule out. It ignores `text`."""
        jobs = self._with_key(jobs)
        if self._arguments:
            jobs = self._with_payload(self._arguments.may_be_in, jobs)
        if self._part:
            jobs = self._with_payload(self._part.is_in_payload, jobs)
        return set(jobs)

    def candidate_jobs(self, found: list[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
        """Returns the (key, row) pairs that batched reads cannot rule out, such as all jobs with a large payload."""
        jobs = self._candidates(dict(found))
        return [(job, row) for job, row in found if job in jobs or self._is_in_handler(row[rows.JOB_PROFILE])]

    def candidate_executions(self, found: list[tuple[int, bytes]]) -> list[tuple[int, bytes]]:
        """Like `candidate_jobs`, for (id, row) pairs. An execution with its own payload is always a candidate."""
        jobs = {row[rows.EXECUTION_JOB] for _, row in found}
        candidates = self._candidates(job_table.get_definitions(self._view, sorted(jobs)))
        return [
            (execution, row)
            for execution, row in found
            if row[rows.EXECUTION_JOB] in candidates
            or row[rows.EXECUTION_CAUSE] & rows.OWN_PAYLOAD
            or self._is_in_handler(row[rows.EXECUTION_PROFILE])
        ]

    def job_matches(self, packed_job: bytes, job_row: bytes) -> bool:
        return self._matches(packed_job, job_row, job_row[rows.JOB_PROFILE], (self._view.tables.payloads, packed_job))

    def execution_matches(self, execution: int, execution_row: bytes) -> bool:
        packed_job, profile = execution_row[rows.EXECUTION_JOB], execution_row[rows.EXECUTION_PROFILE]
        job_row = job_table.get_definition(self._view, packed_job)
        place = place_of_payload(self._view, execution, execution_row)
        return job_row is not None and self._matches(packed_job, job_row, profile, place)

    def _candidates(self, job_rows: Mapping[bytes, bytes]) -> set[bytes]:
        """Returns the jobs that may match by anything but their handler."""
        jobs = self.with_key_and_payload(job_rows)
        if self._text:
            titled = self._titled(self._text, {job: job_rows[job] for job in jobs})
            jobs = self._with_payload(self._text.is_in_payload, jobs) | titled
        return jobs

    def _matches(self, packed_job: bytes, job_row: bytes, profile: bytes, place: tuple[Table, bytes]) -> bool:
        payload = *place, is_hidden(self._view, self._wanted, profile)
        if not self._with_key([packed_job]) or (self._part and not self._is_in_payload(self._part, payload)):
            return False
        if self._arguments and not self._has_arguments(self._arguments, payload):
            return False
        return (
            self._text is None
            or self._is_in_handler(profile)
            or bool(self._titled(self._text, {packed_job: job_row}))
            or self._is_in_payload(self._text, payload)
        )

    def _with_key(self, jobs: Collection[bytes]) -> Collection[bytes]:
        if not self._key:
            return jobs
        return [job for job, key in key_rows.texts_of(self._view, jobs) if key == self._key]

    def _with_payload(self, is_in: Callable[[bytes], bool], jobs: Iterable[bytes]) -> set[bytes]:
        """Returns the jobs whose payload passes `is_in`, is not small, or may be a command that is hidden."""
        cursor = large_values.of(self._view.cursor(self._view.tables.payloads))
        matching, unread = set(), iter(jobs)
        while some := list(islice(unread, _BATCH_JOBS)):
            self._view.pace.give_way()
            found = cursor.get_small(some, _SMALL_BYTES)
            self._view.read_bytes += sum([len(payload) for _, payload in found if payload])
            matching |= {job for job, payload in found if payload is None or is_in(payload)}
            if self._wanted.HasField("command_queues"):
                matching |= {job for job, payload in found if payload and b'"command"' in payload}
        return matching

    def _titled(self, text: payload_text.Phrase, job_rows: Mapping[bytes, bytes]) -> set[bytes]:
        """Returns the jobs that have the text in their key, name or step title."""
        found = {job for job, key in key_rows.texts_of(self._view, job_rows) if text.is_in(key)}
        for job, job_row in job_rows.items():
            is_named = job_row[rows.JOB_NAME_BYTES] != rows.NO_NAME
            if (is_named and text.is_in(rows.job_name(job_row))) or self._is_in_step_title(text, job):
                found.add(job)
        return found

    def _is_in_step_title(self, text: payload_text.Phrase, packed_job: bytes) -> bool:
        if (job := keys.unpack_id(packed_job)) in self._no_steps:
            return False
        if (step := step_name(self._view, job)) is None:
            self._no_steps = jobs_between_workflows(self._view, job)
            return False
        return text.is_in(step.title) or text.is_in(step.title.replace(" / ", "/"))

    def _is_in_handler(self, profile: bytes) -> bool:
        if (known := self._in_handler.get(profile)) is None:
            known = self._text is not None and self._text.is_in(get_profile(self._view, profile).handler)
            self._in_handler[profile] = known
        return known

    def _is_in_payload(self, phrase: payload_text.Phrase, payload: Source) -> bool:
        if (known := self._in_payload.get((phrase, payload))) is None:
            known = self._in_payload[phrase, payload] = phrase.is_in_parts(parts_of(self._view, *payload))
        return known

    def _has_arguments(self, arguments: Arguments, payload: Source) -> bool:
        if (known := self._with_arguments.get(payload)) is None:
            known = self._with_arguments[payload] = arguments.are_in(b"".join(parts_of(self._view, *payload)))
        return known
