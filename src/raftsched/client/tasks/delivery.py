"""Delivers several sends together, such as those of one database transaction."""

from collections.abc import Sequence

from raftsched.client.errors import RaftschedError
from raftsched.client.tasks.sending import Outgoing


def deliver_together(sends: Sequence[Outgoing]) -> list[tuple[Outgoing, RaftschedError]]:
    """Delivers the sends in order, and returns those that failed, each with its error.

    A refused send does not affect the others. Each delivered send gets its `job_ids`.
    """
    failed = []
    for outgoing in sends:
        try:
            outgoing.deliver()
        except RaftschedError as error:
            failed.append((outgoing, error))
    return failed
