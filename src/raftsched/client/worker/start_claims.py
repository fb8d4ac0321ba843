"""Claims the start of an attempt whose job or task has `at_most_once`, before its handler is called: rules W52, W63."""

import time

from raftsched.client.context import Context
from raftsched.client.errors import LeaseOver, RaftschedError
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages.failure_reports import PlainFailure, Report, ReportedFailure
from raftsched.client.worker.failures import OUTCOME_UNKNOWN_CLASS
from raftsched.client.worker.leases import HeldLeaseBlock
from raftsched.v1 import dedup_pb2

# The cluster extends this time until the execution has ended.
_KEEP_RECORD_S = 10
_HAD_BEGUN = Report(
    "outcome unknown: this attempt had begun under an earlier lease, and its task has at_most_once."
    "\nThe work may be done, partly done or not done. Check that before a replay.",
    permanent=True,
    classes=(OUTCOME_UNKNOWN_CLASS,),
)


async def claim_start(block: HeldLeaseBlock, index: int, context: Context) -> None:
    """Returns once the handler may be called. Call it on the event loop.

    It waits while the cluster is unavailable, because the claim may have been stored, and no other lease would then
    ever do the work. Raises ExecutionStopped if the execution is stopped meanwhile.
    """
    if (check_fields := block.handler(index).check_fields) is not None:
        # After the claim, a snooze would fail the attempt.
        check_fields(context.payload)
    request = dedup_pb2.ClaimRequest(
        namespace=context.namespace, execution_id=context.execution_id, token=context.token
    )
    if (limits := block.limits_of(index)) is not None and limits.at_most_once:
        # The cluster would lease this attempt again, so the next worker must find a record of its start.
        request.key, request.records_start = f"{context.execution_id}/attempt/{context.attempt}", True
        request.keep.seconds = _KEEP_RECORD_S
    else:
        request.starts_attempt = True
    while index not in block.claimed:
        context.raise_if_cancelled()
        try:
            claim = await block.require_calls().ask(lambda client: ClientRpc(client).claim(request))
            if request.records_start and claim.owner_token != context.token:
                raise ReportedFailure(_HAD_BEGUN)
            block.claimed.add(index)
        except LeaseOver:
            block.session.lose_lease(block, index)
        except RaftschedError as error:
            if not error.retryable:
                raise PlainFailure(f"the handler was not called, because its start was refused: {error}") from error
    context.raise_if_cancelled()
    if time.monotonic() >= block.stop_by_s(index):
        # This process was paused after its claim, and the watchdog has not noticed yet.
        raise PlainFailure("the handler was not called, because the grace time had passed", permanent=True)
