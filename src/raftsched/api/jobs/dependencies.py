"""Validates a job's dependencies: the list of its upstream jobs, and the rule that their outcomes must meet."""

from collections.abc import Sequence
from dataclasses import dataclass

from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.v1 import job_pb2


@dataclass(frozen=True, slots=True)
class WaitsFor:
    """The upstreams of a workflow step, as positions among the jobs of the same request, and its DependencyRule."""

    positions: Sequence[int]
    rule: int


def checked_rule(rule: int, field: str) -> int:
    """Validates a DependencyRule, and returns it, or ALL_SUCCESS if it is unset. Raises InvalidField."""
    if rule not in job_pb2.DependencyRule.values():
        raise InvalidField(
            f"{rule} is not a rule; ALL_SUCCESS, ALL_DONE, ANY_SUCCESS, NONE_FAILED and ANY_FAILED are allowed",
            field=field,
        )
    return rule or job_pb2.DEPENDENCY_RULE_ALL_SUCCESS


def checked_upstreams(dependencies: job_pb2.Dependencies) -> Sequence[int]:
    """Validates dependencies that are given by job id, and returns the ids. Does not check that the jobs exist.

    Raises InvalidField, with a field path relative to the job.
    """
    checked_rule(dependencies.rule, "dependencies.rule")
    if dependencies.job_names:
        raise InvalidField("this call takes no names", field="dependencies.job_names")
    ids = dependencies.job_ids
    if not ids:
        raise InvalidField("empty; name at least one job", field="dependencies.job_ids")
    check_count(len(ids), "dependencies.job_ids")
    seen: set[int] = set()
    for number, job in enumerate(ids):
        field = f"dependencies.job_ids[{number}]"
        if not job:
            raise InvalidField("0 is not the id of a job", field=field)
        if job in seen:
            raise InvalidField(f"{job} is named twice", field=field)
        seen.add(job)
    return ids


def check_count(count: int, field: str) -> None:
    """Raises InvalidField if `count` exceeds the limit on a job's upstreams."""
    if count > limits.UPSTREAMS_MAX_COUNT:
        raise InvalidField(
            f"{count:,} are too many; at most {limits.UPSTREAMS_MAX_COUNT} are allowed",
            field=field,
            limit=str(limits.UPSTREAMS_MAX_COUNT),
        )
