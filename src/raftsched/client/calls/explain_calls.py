"""Client methods that explain why a job, an execution or a queue is not running."""

from datetime import date, datetime

from raftsched.client.calls.part import ClientPart
from raftsched.client.messages.fields import assign, build, set_time
from raftsched.client.messages.names import key_fields
from raftsched.client.types.explanations import Explanation, explanation_value
from raftsched.v1 import explain_pb2


class ExplainCalls(ClientPart):
    """The `explain` methods of Client."""

    async def explain(
        self,
        job: int | str,
        *,
        when: datetime | date | str | None = None,
        time_zone: str = "",
        namespace: str = "",
        linearizable: bool = False,
    ) -> Explanation:
        """Explains why a job is not running, or why its last run failed. Works without a quorum. Raises JobNotFound.

        Args:
            job: The job's id, or its name in `namespace`.
            when: Asks about a particular time instead of now. A datetime means the minute that starts then. A date, or
                a word such as "yesterday" or "sunday", means that day.
            time_zone: The time zone of that day, and of the times in the explanation. Default: the job's time zone, or
                else UTC.
        """
        request = build(explain_pb2.ExplainRequest, **key_fields(job, namespace or self.namespace, "job_"))
        if isinstance(when, datetime):
            set_time(request.time, when, "when")
        elif when is not None:
            assign(request, "day", when.isoformat() if isinstance(when, date) else when)
        return await self._explain(request, time_zone, linearizable)

    async def explain_execution(
        self, execution_id: int, *, time_zone: str = "", linearizable: bool = False
    ) -> Explanation:
        """Explains why an execution is waiting, or how it ended. Raises ExecutionNotFound."""
        request = build(explain_pb2.ExplainRequest, execution_id=execution_id)
        return await self._explain(request, time_zone, linearizable)

    async def explain_queue(self, name: str, *, time_zone: str = "", linearizable: bool = False) -> Explanation:
        """Explains why the executions of a queue are waiting. Raises QueueNotFound."""
        return await self._explain(build(explain_pb2.ExplainRequest, queue=name), time_zone, linearizable)

    async def _explain(self, request: explain_pb2.ExplainRequest, time_zone: str, linearizable: bool) -> Explanation:
        assign(request, "time_zone", time_zone)
        request.read.CopyFrom(self._read(linearizable))
        response = await self._call(lambda stubs: stubs.explain.Explain, request)
        return explanation_value(response.explanation, tuple(map(explanation_value, response.also)))
