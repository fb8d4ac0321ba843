"""Gives a sent job its name back when it runs again, so that signals and look-ups by that name reach it."""

from raftsched.state.context import ApplyContext
from raftsched.state.rules.creation.checks import current_job_of_name
from raftsched.store import keys
from raftsched.store.jobs import names, sent_names


def on_run_again(context: ApplyContext, packed_job: bytes) -> None:
    """Of two unfinished jobs that have had a name, the newer one keeps it."""
    if lost := sent_names.lost_by(context.writer, packed_job):
        unfinished = current_job_of_name(context, lost.namespace, lost.name) or 0
        if unfinished < keys.unpack_id(packed_job):
            names.put(context.writer, lost.namespace, lost.name, packed_job)
