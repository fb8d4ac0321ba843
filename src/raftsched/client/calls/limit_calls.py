"""Client methods for concurrency limits, rate limits, tenant weights and circuits."""

from collections.abc import AsyncIterator

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import InvalidField
from raftsched.client.messages import convert
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.fields import build
from raftsched.client.types.values import Limit, LimitScope
from raftsched.v1 import limit_pb2


class LimitCalls(ClientPart):
    """The limit methods of Client."""

    async def put_limit(
        self,
        scope: LimitScope,
        name: str,
        *,
        concurrency: int = 0,
        rate_per_s: float = 0.0,
        burst: int = 0,
        weight: int = 0,
        circuit_breaker: bool = False,
        ignore_streaks: bool = False,
        request_id: str | None = None,
    ) -> Limit:
        """Creates or replaces a cluster-wide limit, which applies from the next lease on. Safe to repeat.

        Args:
            scope: Whether `name` is a queue, a tenant or a handler.
            name: The queue, tenant or handler to limit, across all namespaces. The tenant "*" is the default: each
                named tenant gets its concurrency and its rate, unless the tenant sets its own.
            concurrency: The maximum number of executions leased or running at once, up to 1,000,000. Default: no limit.
            rate_per_s: The maximum average number of executions leased per second, 0.001 to 1,000,000. Default: no
                limit.
            burst: The maximum number of executions leased at once after an idle period. Default: the rate, but at least
                1.
            weight: For a tenant, the size of its share of the slot time in relation to those of other tenants,
                1 to 100. Default: 1.
            circuit_breaker: Whether executions wait, with their attempts unspent, once many different jobs have failed
                in a row. The handler "*" sets this for every handler.
            ignore_streaks: For a handler without a circuit breaker: whether failures never pace it, and eject none of
                its workers. The handler "*" sets this for every handler.
        """
        request = build(limit_pb2.PutLimitRequest, request_id=self._request_id(request_id))
        request.limit.SetInParent()
        convert.fill_limit(
            request.limit,
            scope,
            {
                "name": name,
                "concurrency": concurrency,
                "rate_per_s": rate_per_s,
                "burst": burst,
                "weight": weight,
                "circuit_breaker": circuit_breaker,
                "ignore_streaks": ignore_streaks,
            },
        )
        response = await self._mutate(lambda stubs: stubs.limits.PutLimit, request)
        return from_message(Limit, response.limit)

    def limits(self, *, page_size: int = 0, linearizable: bool = False) -> AsyncIterator[Limit]:
        """Lists all limits by scope and name, each with its number of currently leased executions."""
        request = build(limit_pb2.ListLimitsRequest, page_size=page_size)
        pages = self._pages(lambda stubs: stubs.limits.ListLimits, request, linearizable)
        return self._items(pages, lambda page: (from_message(Limit, one) for one in page.limits))

    async def delete_limit(self, scope: LimitScope, name: str, *, request_id: str | None = None) -> None:
        """Deletes a limit. Does nothing if the limit does not exist."""
        request = build(limit_pb2.DeleteLimitRequest, request_id=self._request_id(request_id))
        convert.fill_limit(request, scope, {"name": name})
        await self._mutate(lambda stubs: stubs.limits.DeleteLimit, request)

    async def close_circuits(
        self, *, handler: str = "", queue: str = "", tenant: str = "", worker: str = "", request_id: str | None = None
    ) -> int | None:
        """Ends the paces, open circuit breakers and ejections of one handler, queue, tenant or worker.

        It applies to all namespaces. A new streak of failures opens a circuit again.
        Returns how many circuits were open, or None if an earlier try of this request has closed them.
        """
        names = {"handler": handler, "queue": queue, "tenant": tenant, "worker": worker}
        if len(given := {field: name for field, name in names.items() if name}) != 1:
            raise InvalidField("give exactly one of handler, queue, tenant and worker", field=min(given or names))
        request = build(limit_pb2.CloseCircuitsRequest, request_id=self._request_id(request_id), **given)
        response = await self._mutate(lambda stubs: stubs.limits.CloseCircuits, request)
        return response.closed if response.HasField("closed") else None
