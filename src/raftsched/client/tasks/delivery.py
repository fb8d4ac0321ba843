"""Delivers several sends together, such as those of one database transaction."""

import copy
import itertools
from collections.abc import Sequence
from functools import partial
from typing import cast

from raftsched.client.async_client import Client
from raftsched.client.calls.coalescing import Pending
from raftsched.client.calls.create_together import create_together
from raftsched.client.errors import RaftschedError
from raftsched.client.internal.app_rpc import AppRpc
from raftsched.client.tasks.cancels import OutgoingCancel, deliver_deferred
from raftsched.client.tasks.named_schedules import ScheduleBatch
from raftsched.client.tasks.sending import Outgoing
from raftsched.client.tasks.signals import OutgoingSignal
from raftsched.client.transport import request_ids

Deliverable = Outgoing | OutgoingSignal | OutgoingCancel | ScheduleBatch


def deliver_together(sends: Sequence[Deliverable]) -> list[tuple[Deliverable, RaftschedError]]:
    """Delivers the sends and other changes in order, and returns those that failed, each with its error.

    A refused send does not affect the others. Each delivered send gets its `job_ids`. During an outage, the first call
    takes the send timeout, and the circuit breaker then fails the remaining ones at once.
    """
    failed: list[tuple[Deliverable, RaftschedError]] = []
    for (_, can_share), group in itertools.groupby(sends, lambda one: (one.origin, _can_share_a_call(one))):
        consecutive = list(group)
        if can_share and len(consecutive) > 1:
            failed += _deliver_in_bulk(cast("list[Outgoing]", consecutive))
            continue
        for outgoing in consecutive:
            try:
                if isinstance(outgoing, OutgoingSignal):
                    AppRpc(outgoing.origin).send(outgoing.addressed().deliver)
                elif isinstance(outgoing, OutgoingCancel):
                    AppRpc(outgoing.origin).send(partial(deliver_deferred, outgoing.cancel))
                else:
                    outgoing.deliver()
            except RaftschedError as error:
                failed.append((outgoing, error))
    return failed


def _can_share_a_call(outgoing: Deliverable) -> bool:
    """Whether the send is a single job that depends on no other. An upstream job must exist before it is named."""
    return isinstance(outgoing, Outgoing) and len(outgoing.specs) == 1 and not outgoing.specs[0].depends_on


def _deliver_in_bulk(sends: Sequence[Outgoing]) -> list[tuple[Outgoing, RaftschedError]]:
    creations: dict[Outgoing, Pending] = {}
    errors: dict[Outgoing, RaftschedError] = {}

    async def create(client: Client) -> None:
        for outgoing in sends:
            try:
                creations[outgoing] = Pending(outgoing._single_request(client))
            except RaftschedError as error:
                errors[outgoing] = error
        await create_together(client, list(creations.values()))

    outage = RaftschedError()
    try:
        AppRpc(sends[0].origin).send(create)
    except RaftschedError as error:
        outage = error
    failed = []
    for outgoing in sends:
        creation = creations.get(outgoing)
        if creation is not None and creation.response is not None:
            outgoing.job_ids = [creation.response.job.id]
            outgoing.merged = {0} if creation.response.merged else set()
            request_ids.succeeded(outgoing.request_id)
        else:
            # Each send gets a copy, because each error has its own request id.
            own = copy.copy(errors.get(outgoing) or (creation and creation.error) or outage)
            own.request_id = outgoing.request_id
            request_ids.keep(outgoing.request_id)
            failed.append((outgoing, own))
    return failed
