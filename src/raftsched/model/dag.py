"""Dependency graphs: topological sorting, cycle detection, and the rules that decide when a downstream job runs."""

from collections import deque
from collections.abc import Sequence
from difflib import get_close_matches
from enum import Enum, IntEnum, auto

from raftsched.model.errors import DependencyCycle, InvalidField, UnknownNode

# An error message shows only this many names from each end of a long path.
_PATH_ENDS = 5


class Rule(IntEnum):
    """The condition on its upstreams under which a dependent job runs. Numbered as raftsched.v1.DependencyRule."""

    ALL_SUCCESS = 1
    ALL_DONE = 2
    ANY_SUCCESS = 3
    NONE_FAILED = 4
    # A job with this rule is an *error step*.
    ANY_FAILED = 5


class Verdict(Enum):
    """Whether a dependent job's rule is met, given the upstreams that have finished so far."""

    MET = auto()
    NOT_YET = auto()
    # No outcome of the unfinished upstreams can meet the rule. Only a successful replay of a failed upstream may change
    # that.
    NEVER = auto()


def evaluate_rule(rule: Rule, total: int, *, succeeded: int, failed: int, skipped: int) -> Verdict:
    """Evaluates a rule, given how many of `total` (≥ 1) upstreams have succeeded, failed or been skipped.

    * ALL_SUCCESS: every upstream succeeded.
    * ALL_DONE: every upstream finished.
    * ANY_SUCCESS: at least one upstream succeeded.
    * NONE_FAILED: every upstream finished, and none failed. A skip is not a failure.
    * ANY_FAILED: at least one upstream failed.
    """
    ended = succeeded + failed + skipped
    met, lost = {
        Rule.ALL_SUCCESS: (succeeded == total, failed + skipped > 0),
        Rule.ALL_DONE: (ended == total, False),
        Rule.ANY_SUCCESS: (succeeded > 0, ended == total),
        Rule.NONE_FAILED: (ended == total and failed == 0, failed > 0),
        Rule.ANY_FAILED: (failed > 0, ended == total),
    }[rule]
    if met:
        return Verdict.MET
    return Verdict.NEVER if lost else Verdict.NOT_YET


def check_upstream_rule(rule: int, field: str) -> None:
    """Raises InvalidField if an upstream with this rule is an error step.

    An error step normally does not run, so the jobs after it would look skipped or failed in every healthy run.
    """
    if rule == Rule.ANY_FAILED:
        raise InvalidField(
            "no job can depend on a job with the rule any_failed; let that job's handler spawn the further work",
            field=field,
        )


def upstream_positions(names: Sequence[str], depends_on: Sequence[Sequence[str]], field: str) -> list[list[int]]:
    """Returns the positions of each step's upstreams.

    Raises UnknownNode, with a field path that begins with `field`.
    """
    positions = {name: number for number, name in enumerate(names)}
    upstreams = []
    for number, wanted in enumerate(depends_on):
        found = []
        for place, name in enumerate(wanted):
            if name not in positions:
                close = get_close_matches(name, names, n=1)
                hint = f"; did you mean {close[0]!r}?" if close else ""
                raise UnknownNode(
                    f"{names[number]} -> {name}: there is no node {name!r}{hint}",
                    field=f"{field}[{number}].depends_on[{place}]",
                    path=f"{names[number]} -> {name}",
                )
            found.append(positions[name])
        upstreams.append(found)
    return upstreams


def topological_order(upstreams: Sequence[Sequence[int]], names: Sequence[str], field: str) -> list[int]:
    """Returns the steps' positions in topological order.

    Raises DependencyCycle, with a field path that begins with `field`.
    """
    downstreams: list[list[int]] = [[] for _ in upstreams]
    missing = [len(of_node) for of_node in upstreams]
    for number, of_node in enumerate(upstreams):
        for upstream in of_node:
            downstreams[upstream].append(number)
    ready = deque(number for number, count in enumerate(missing) if not count)
    order = []
    while ready:
        number = ready.popleft()
        order.append(number)
        for downstream in downstreams[number]:
            missing[downstream] -= 1
            if not missing[downstream]:
                ready.append(downstream)
    if len(order) < len(upstreams):
        cycle = _find_cycle(upstreams, missing)
        path = _path_text([names[number] for number in cycle])
        raise DependencyCycle(f"{path} is a cycle", field=f"{field}[{cycle[0]}].depends_on", path=path)
    return order


def _find_cycle(upstreams: Sequence[Sequence[int]], missing: Sequence[int]) -> list[int]:
    """Returns a cycle in which each step depends on the next. The first step is repeated at the end.

    `missing` counts each step's upstreams that the topological sort could not place.
    """
    at = next(number for number, count in enumerate(missing) if count)
    places: dict[int, int] = {}
    visited: list[int] = []
    while at not in places:
        places[at] = len(visited)
        visited.append(at)
        at = next(upstream for upstream in upstreams[at] if missing[upstream])
    cycle = visited[places[at] :]
    # The cycle starts at the step that comes first in the request, so that the message does not depend on where the
    # search began.
    first = cycle.index(min(cycle))
    cycle = cycle[first:] + cycle[:first]
    return [*cycle, cycle[0]]


def _path_text(names: Sequence[str]) -> str:
    if len(names) > 2 * _PATH_ENDS:
        omitted = f"({len(names) - 2 * _PATH_ENDS} more)"
        names = [*names[:_PATH_ENDS], omitted, *names[-_PATH_ENDS:]]
    return " -> ".join(names)
