"""The arguments and results of `Client.apply` and the `ensure_` methods, which create or update resources by name."""

from collections.abc import Sequence
from dataclasses import KW_ONLY
from enum import StrEnum

from raftsched.client.messages.frozen import frozen
from raftsched.client.values import Job, LimitScope, Node


class ResourceKind(StrEnum):
    """The type of a named resource."""

    UNSPECIFIED = "UNSPECIFIED"
    JOB = "JOB"
    WORKFLOW = "WORKFLOW"
    CALENDAR = "CALENDAR"
    LIMIT = "LIMIT"


class EnsureOutcome(StrEnum):
    """The effect of `apply` or an `ensure_` method on a resource.

    * UNCHANGED: the resource already matched the spec.
    * CREATED: the resource did not exist.
    * UPDATED: the resource was changed, and keeps its id and history.
    * REPLACED: a job or workflow with a new id has taken over the name.
    * REVIVED: a job or workflow with a new id has taken over the name of a cancelled one.
    * ALREADY_RAN: the job or workflow has had its only run, and was not changed.
    * PRUNED: the resource was removed, because the application no longer lists it.
    * IN_USE: the calendar was not pruned, because a job outside the request uses it.
    """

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
    """A setting that differs from the spec. The values are display text: long ones are truncated, unset ones empty."""

    field: str
    before: str
    after: str


@frozen(kw_only=True)
class Ensured:
    """The effect of `apply` or an `ensure_` method on one resource."""

    kind: ResourceKind
    name: str
    outcome: EnsureOutcome
    # The id of the job or workflow. It is 0 for other resources, and for one that a dry run would create.
    id: int
    differences: tuple[FieldDifference, ...]
    # Whether the job, or a step of the workflow, is paused. The call does not resume it.
    paused: bool
    # The stored job. Only `ensure_job` sets it.
    job: Job | None = None

    @property
    def changed(self) -> bool:
        """Whether the call has changed the resource, or would without `dry_run`."""
        return self.outcome not in (EnsureOutcome.UNCHANGED, EnsureOutcome.ALREADY_RAN, EnsureOutcome.IN_USE)


@frozen()
class WorkflowSpec:
    """A named workflow, for `Client.ensure_workflow` and `Client.apply`.

    `adopt_id` is the id of an existing unnamed workflow that should get this name. It is ignored once the name is in
    use.
    """

    name: str
    nodes: Sequence[Node]
    _: KW_ONLY
    adopt_id: int = 0


@frozen()
class LimitSpec:
    """A limit, for `Client.ensure_limit` and `Client.apply`. `Client.put_limit` explains the fields."""

    scope: LimitScope
    name: str
    _: KW_ONLY
    concurrency: int = 0
    rate_per_s: float = 0.0
    burst: int = 0
    weight: int = 0
