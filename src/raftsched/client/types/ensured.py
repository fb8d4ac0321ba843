"""The arguments and results of `Client.apply` and the `ensure_` methods, which create or update resources by name."""

from collections.abc import Sequence
from dataclasses import KW_ONLY

from raftsched.client.enums.ensured import EnsureOutcome as EnsureOutcome
from raftsched.client.enums.ensured import ResourceKind as ResourceKind
from raftsched.client.messages.frozen import frozen
from raftsched.client.types.values import Job, LimitScope, Node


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
    circuit_breaker: bool = False
    ignore_streaks: bool = False
