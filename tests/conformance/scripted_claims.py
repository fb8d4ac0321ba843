"""A fake DedupService for the scripted nodes. It grants every claim, unless a test has set an error for it."""

from collections import Counter
from functools import partial
from types import SimpleNamespace
from typing import Any

from grpc_status import rpc_status

from raftsched.api.calls.errors import outcome_error, status_of
from raftsched.model.errors import RaftschedError
from raftsched.v1 import dedup_pb2, dedup_pb2_grpc


class ScriptedClaims(dedup_pb2_grpc.DedupServiceServicer):
    def __init__(self) -> None:
        # The latest start claim of each execution, and the number of its start claims.
        self.latest: dict[int, dedup_pb2.ClaimRequest] = {}
        self.counts: Counter[int] = Counter()
        # The response to an execution's start claims.
        self.errors: dict[int, RaftschedError] = {}
        # The nodes at which calls have arrived.
        self.nodes: set[int] = set()
        # If set, every call fails with this error as a whole.
        self.outage: RaftschedError | None = None

    def at(self, node: int) -> Any:
        """Returns the service as one node offers it."""

        async def call(name: str, request: Any, context: Any) -> Any:
            self.nodes.add(node)
            return await getattr(self, name)(request, context)

        names = dedup_pb2.DESCRIPTOR.services_by_name["DedupService"].methods_by_name
        return SimpleNamespace(**{name: partial(call, name) for name in names})

    async def Claim(self, request: dedup_pb2.ClaimRequest, context: Any) -> dedup_pb2.ClaimResponse:
        self._record(request)
        await _abort_if(self.outage or self.errors.get(request.execution_id), context)
        return dedup_pb2.ClaimResponse(claimed=True)

    async def Complete(self, _request: dedup_pb2.CompleteRequest, _context: Any) -> dedup_pb2.CompleteResponse:
        return dedup_pb2.CompleteResponse()

    async def BulkChangeKeys(
        self, request: dedup_pb2.BulkChangeKeysRequest, context: Any
    ) -> dedup_pb2.BulkChangeKeysResponse:
        outcomes = [dedup_pb2.KeyOutcome(completion={}) for _ in request.completions]
        for claim in request.claims:
            self._record(claim)
            error = self.errors.get(claim.execution_id)
            outcomes.append(
                dedup_pb2.KeyOutcome(error=outcome_error(error))
                if error
                else dedup_pb2.KeyOutcome(claim={"claimed": True})
            )
        await _abort_if(self.outage, context)
        return dedup_pb2.BulkChangeKeysResponse(outcomes=outcomes)

    def _record(self, claim: dedup_pb2.ClaimRequest) -> None:
        if claim.starts_attempt:
            self.latest[claim.execution_id] = claim
            self.counts[claim.execution_id] += 1


async def _abort_if(error: RaftschedError | None, context: Any) -> None:
    if error is not None:
        await context.abort_with_status(rpc_status.to_status(status_of(error)))
