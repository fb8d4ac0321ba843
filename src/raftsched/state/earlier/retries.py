"""Puts executions back into the ready queue after their backoff, as cluster levels 1 to 3 do."""

from collections.abc import Sequence

from raftsched.model.errors import ImpossibleState
from raftsched.state.context import ApplyContext
from raftsched.state.earlier.scheduler.migration import lanes_of
from raftsched.state.rules.executions.transitions import RETRY
from raftsched.store.earlier import groups
from raftsched.store.earlier.migration import groups_of


def make_retries_ready(context: ApplyContext, executions: Sequence[int]) -> None:
    """Returns these executions to the ready queue, because their backoff has ended."""
    places = {execution: at for at, execution in enumerate(executions)}
    waiting = groups_of(context.executions).gather(sorted(places))
    if groups.count(waiting) != len(places):
        raise ImpossibleState("an execution waits for its backoff though it does not exist")
    if any(one.status not in RETRY for one in waiting):
        raise ImpossibleState("an execution waits for its backoff though it has not failed")
    groups_of(context.executions).put_groups([one.after_backoff(RETRY[one.status]) for one in waiting])
    lanes: dict[bytes, list[int]] = {}
    # The executions are visited in the caller's order. That determines the order in which lanes are written, which must
    # be the same as in the release of level 1, or the replicas' digests would differ.
    for one in sorted(waiting, key=lambda one: places[one.ids[0]]):
        first, *others = profiles = context.catalog.by_id(groups.profile_ids(one.heads))
        if not others:
            lanes.setdefault(first.lane, []).extend(one.ids)
            continue
        for execution, profile in zip(one.ids, profiles, strict=True):
            lanes.setdefault(profile.lane, []).append(execution)
    lanes_of(context.ready).add(lanes)
