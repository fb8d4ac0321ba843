"""Masks the errors of steps for those who read a journal without running its flow.

An error's details are stored with data that the flow reads back in later runs, such as a token or a signed URL.
"""

import json
from collections.abc import Iterable
from functools import partial

from raftsched.common import masking
from raftsched.model import grants
from raftsched.state.queries.executions import get_execution
from raftsched.store.environment import View
from raftsched.v1.access_pb2 import ROLE_WORKER, Grant
from raftsched.v1.child_pb2 import GetJournalRequest, JournalEntry


def is_for_run(view: View, request: GetJournalRequest, grant: Grant | None) -> bool:
    """Whether a run of the execution asks. `grant` is None if roles are not enforced.

    A fencing token can be guessed, so the grant is the proof. A run whose lease has just ended still gets true data.
    """
    if not request.token or grant is None:
        return bool(request.token)
    record = get_execution(view, request.execution_id)
    is_worker = grants.has_role(grant, ROLE_WORKER)
    return is_worker and record is not None and not {grants.ANY, record.profile.queue}.isdisjoint(grant.queues)


def mask_errors(entries: Iterable[JournalEntry]) -> None:
    """Masks in place. Details without a secret keep their bytes."""
    for error in (entry.error for entry in entries if entry.HasField("error")):
        error.message, error.details = masking.mask_strong(error.message), _masked_details(error.details)


def _masked_details(details: bytes) -> bytes:
    try:
        document = json.loads(details)
        masked = masking.mask_document(document, partial(masking.mask_value, hide=masking.mask_strong))
    except (ValueError, RecursionError):
        return masking.mask_strong(details.decode(errors="surrogateescape")).encode(errors="surrogateescape")
    if masked == document:
        return details
    return json.dumps(masked, ensure_ascii=False, separators=(",", ":")).encode(errors="replace")
