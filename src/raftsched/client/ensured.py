"""The values of calls that create or update by name."""

from collections.abc import Sequence
from dataclasses import KW_ONLY
from enum import StrEnum

from raftsched.client.messages.frozen import frozen
from raftsched.client.values import Job, LimitScope, Node


class ResourceKind(StrEnum):
    """A kind of thing that is kept by name."""

    UNSPECIFIED = "UNSPECIFIED"
    JOB = "JOB"
    WORKFLOW = "WORKFLOW"
    CALENDAR = "CALENDAR"
    LIMIT = "LIMIT"


class EnsureOutcome(StrEnum):
    """The effect of a call on a resource. UPDATED keeps the id; REPLACED and REVIVED give the name to a new id."""

    UNSPECIFIED = "UNSPECIFIED"
    UNCHANGED = "UNCHANGED"
    CREATED = "CREATED"
    UPDATED = "UPDATED"
    REPLACED = "REPLACED"
    REVIVED = "REVIVED"
    ALREADY_RAN = "ALREADY_RAN"
    PRUNED = "PRUNED"
    IN_USE = "IN_USE"


@frozen()
class FieldDifference:
    """A setting that differs. The values are for people: long ones are cut, and an unset one is empty."""

    field: str
    before: str
    after: str


@frozen(kw_only=True)
class Ensured:
    """The effect of a call on one resource."""

    kind: ResourceKind
    name: str
    outcome: EnsureOutcome
    # The id of the job or workflow; 0 for other resources, and if a dry run would create it.
    id: int
    differences: tuple[FieldDifference, ...]
    # The job, or a step of the workflow, is paused and stays so.
    paused: bool
    # Only ensure_job returns the stored job.
    job: Job | None = None

    @property
    def changed(self) -> bool:
        """Whether the call has changed the resource, or would without `dry_run`."""
        return self.outcome not in (EnsureOutcome.UNCHANGED, EnsureOutcome.ALREADY_RAN, EnsureOutcome.IN_USE)


@frozen()
class WorkflowSpec:
    """A workflow with a name. `adopt_id` is a workflow without a name to take over, unless the name is in use."""

    name: str
    nodes: Sequence[Node]
    _: KW_ONLY
    adopt_id: int = 0


@frozen()
class LimitSpec:
    """A limit to set; see Client.put_limit."""

    scope: LimitScope
    name: str
    _: KW_ONLY
    concurrency: int = 0
    rate_per_s: float = 0.0
    burst: int = 0
    weight: int = 0
