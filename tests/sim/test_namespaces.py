"""Workers that serve one namespace, and lone jobs that are leased by the entry that creates them."""

from dataclasses import replace
from unittest import mock

import pytest

from raftsched.state.scheduler.worker_groups import WorkerGroups
from raftsched.store.arrays import Ints
from raftsched.store.due.writing import DueIndex
from tests.sim.faults.plan import FaultPlan
from tests.sim.simulation import Settings, simulate
from tests.sim.world.timeline import Violation

SETTINGS = Settings(fault_s=12.0, plan=FaultPlan(groups=()), client_pause_s=(0.1, 0.8), has_namespaces=True)


@pytest.mark.parametrize("is_named", [False, True])
def test_restricted_workers_run_all_of_a_backlog(is_named: bool) -> None:
    settings = replace(SETTINGS, names_namespaces=is_named)
    outcome = simulate(4, settings=replace(settings, fault_s=4.0, has_bursts=True, favoured=("_create_burst",)))
    assert "confined 0," not in outcome.summary


def test_a_lease_of_another_namespace_is_noticed() -> None:
    def forgetful(worker_groups: WorkerGroups, session: int) -> object:
        return worker_groups.row_of(session).handlers

    with (
        mock.patch.object(WorkerGroups, "handlers_of", forgetful),
        pytest.raises(Violation, match="of another namespace"),
    ):
        simulate(1, settings=SETTINGS)


@pytest.mark.soak
@pytest.mark.parametrize("is_named", [False, True])
def test_workers_keep_their_sessions_when_they_get_a_namespace(is_named: bool) -> None:
    settings = replace(SETTINGS, plan=FaultPlan(), keeps_sessions=True, names_namespaces=is_named)
    restrict = WorkerGroups.restrict_joined
    with mock.patch.object(WorkerGroups, "restrict_joined", autospec=True, side_effect=restrict) as restricted:
        for seed in range(1, 3):
            simulate(seed, settings=settings)
    assert restricted.called


def test_lone_jobs_are_fired_by_their_creates() -> None:
    take_new, fired = DueIndex.take_new, set()

    def recorded(due: DueIndex, until_ms: int, limit: int) -> tuple[Ints, Ints] | None:
        if taken := take_new(due, until_ms, limit):
            fired.update(taken[0].tolist())
        return taken

    with mock.patch.object(DueIndex, "take_new", recorded):
        simulate(1, settings=replace(SETTINGS, fault_s=4.0, favoured=("_create_due",)))
    assert len(fired) >= 3
