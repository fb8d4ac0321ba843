"""Applies SetCleanup, by which a handler names a job for the case of its cancel (rules/children/cleanups.py)."""

from raftsched.internal.v1 import command_pb2
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done
from raftsched.state.rules.children import cleanups
from raftsched.state.rules.job_keys import holders


def apply_set_cleanup(context: ApplyContext, command: command_pb2.SetCleanup) -> Done:
    """Raises LeaseOver or InvalidField."""
    if cancelled := cleanups.name(context, command):
        holders.hold_for_children(context, cancelled)
    return Done()
