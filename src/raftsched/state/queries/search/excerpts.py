"""Says what a filter's substrings have matched in a job or an execution, for the confirmation of a bulk action.

A failure group matches errors whose values differ, such as KeyError('email') and KeyError('vat_id'). So with a group,
the excerpt also has the error.
"""

from raftsched.model.failure_groups import error_line
from raftsched.model.payload_text import Phrase, phrase_of
from raftsched.state.queries.jobs import get_profile
from raftsched.state.queries.search.contents import Filter, Source, is_hidden, parts_of, place_of_payload
from raftsched.store import keys, rows
from raftsched.store.environment import Table, View
from raftsched.store.executions.failures import error_of
from raftsched.store.jobs import job_table, key_rows
from raftsched.store.jobs.step_names import step_name

_FIELDS = ("text", "payload_contains", "name_contains", "error_contains")
# The cost of one excerpt, apart from the bytes of a payload. The scan counts those, by `View.read_bytes`.
_COST = 20


class Excerpts:
    """Finds the excerpts of items that match the filter. An excerpt is empty without a substring or a group."""

    def __init__(self, view: View, wanted: Filter) -> None:
        self._view, self._wanted = view, wanted
        self._phrases = {field: phrase_of(text) for field in _FIELDS if (text := getattr(wanted, field, ""))}
        self._has_group = bool(getattr(wanted, "failure_group", ""))
        # By phrase and payload. The executions of a job usually share its payload.
        self._in_payload: dict[tuple[Phrase, Source], str] = {}
        # The cost of each item.
        self.cost = _COST * (len(self._phrases) + self._has_group)

    def of_job(self, job: int, job_row: bytes) -> str:
        packed_job = keys.pack_id(job)
        return self._joined(packed_job, job_row[rows.JOB_PROFILE], (self._view.tables.payloads, packed_job), "")

    def of_execution(self, execution: int, execution_row: bytes) -> str:
        if not self.cost:
            return ""
        payload, error = place_of_payload(self._view, execution, execution_row), error_of(execution_row)
        return self._joined(execution_row[rows.EXECUTION_JOB], execution_row[rows.EXECUTION_PROFILE], payload, error)

    def _joined(self, packed_job: bytes, profile: bytes, place: tuple[Table, bytes], error: str) -> str:
        payload = *place, is_hidden(self._view, self._wanted, profile)
        found = []
        for field, phrase in self._phrases.items():
            if field == "error_contains":
                found.append(phrase.excerpt(error))
            elif field == "name_contains":
                found.append(self._of_name(phrase, packed_job))
            elif field == "payload_contains":
                found.append(self._of_payload(phrase, payload))
            else:
                found.append(
                    phrase.excerpt(get_profile(self._view, profile).handler)
                    or self._of_payload(phrase, payload)
                    or phrase.excerpt(key_rows.of_job(self._view, packed_job).text)
                    or self._of_name(phrase, packed_job)
                )
        if self._has_group:
            line = error_line(error)
            found = [*(excerpt for excerpt in found if excerpt.lower() not in line.lower()), line]
        return "; ".join(filter(None, found))

    def _of_name(self, phrase: Phrase, packed_job: bytes) -> str:
        job_row = job_table.get_definition(self._view, packed_job)
        if job_row and (found := phrase.excerpt(rows.job_name(job_row))):
            return found
        if (step := step_name(self._view, keys.unpack_id(packed_job))) is None:
            return ""
        return phrase.excerpt(step.title) or phrase.excerpt(step.title.replace(" / ", "/"))

    def _of_payload(self, phrase: Phrase, payload: Source) -> str:
        if (known := self._in_payload.get((phrase, payload))) is None:
            known = self._in_payload[phrase, payload] = phrase.excerpt_of_parts(parts_of(self._view, *payload))
        return known
