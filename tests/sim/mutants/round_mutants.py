"""Mutants of the rounds in which a node serves its workers. test_fleet.py runs them."""

from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from typing import Any
from unittest import mock

from raftsched.dispatch import lease_planner, rounds
from raftsched.dispatch.lease_planner import LeasePlanner
from raftsched.dispatch.placement import Division
from raftsched.dispatch.ports import Proposal
from raftsched.state import merging
from raftsched.state.results import Leased, Result


@contextmanager
def serves_each_worker_alone() -> Iterator[None]:
    """Each report, heartbeat and lease is a command of its own, and nothing bounds the number of leases."""
    command, plan = LeasePlanner._command, LeasePlanner.plan
    further: list[Proposal] = []

    def singly(planner: LeasePlanner, group: Any, shares: Mapping[Any, int], *_rest: object) -> Proposal:
        first, *others = (command(planner, group, {one: limit}, limit, Division(None)) for one, limit in shares.items())
        further.extend(others)
        return first

    def plan_all(planner: LeasePlanner, *bounds: Any) -> list[Proposal]:
        further.clear()
        return plan(planner, *bounds) + further

    def choose_all(_planner: LeasePlanner, group: Any, *_bounds: object, **_options: object) -> dict[Any, int]:
        return {stream: stream.limit for stream in group.available}

    with (
        mock.patch.object(rounds, "merge", lambda _operation, waiting, _propose_alone: waiting),
        mock.patch.object(merging, "plan", lambda _context, entry: entry),
        mock.patch.multiple(LeasePlanner, _command=singly, plan=plan_all, _choose=choose_all),
    ):
        yield


def swaps_the_shares() -> AbstractContextManager[Any]:
    """The leases of one LeaseMany go to its streams in reverse order."""
    leases_in = lease_planner.leases_in

    def swapped(result: Result) -> Mapping[int, Leased]:
        leases = leases_in(result)
        return dict(zip(leases, [*leases.values()][::-1], strict=True))

    return mock.patch.object(lease_planner, "leases_in", swapped)
