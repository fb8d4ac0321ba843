"""The results of `Client.explain` and its siblings, which say why a job, execution or queue is not running."""

from datetime import datetime

from raftsched.client.enums.explanations import ExplainReason as ExplainReason
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.frozen import frozen
from raftsched.v1 import explain_pb2


@frozen(kw_only=True)
class Explanation:
    """Why something is not running, or how it ended. Programs should use `reason`, because the texts may change."""

    reason: ExplainReason
    summary: str
    # A sentence on how to resolve the situation; may be empty.
    remedy: str
    # A command line that applies the remedy or shows more detail; may be empty.
    command: str
    job_id: int | None
    execution_id: int | None
    queue: str
    # When the wait will end without intervention, if that is known.
    until: datetime | None
    # Up to 10 jobs that cause the wait. `blocking_execution_ids` lists executions in the same way.
    blocking_job_ids: tuple[int, ...]
    blocking_execution_ids: tuple[int, ...]
    error: str
    error_class: str
    # Further explanations that also apply, the most important first.
    also: tuple["Explanation", ...]

    def __str__(self) -> str:
        return f"{self.summary} {self.remedy}".rstrip()


def explanation_value(message: explain_pb2.Explanation, also: tuple[Explanation, ...] = ()) -> Explanation:
    return from_message(Explanation, message, also=also)
