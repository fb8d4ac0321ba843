"""Clusters with mixed releases keep their promises, and the simulator detects a missing level check."""

from dataclasses import replace

import pytest

from raftsched.node.upgrade import Upgrade
from raftsched.state.commands import table
from raftsched.state.context import ApplyContext
from raftsched.state.earlier.commands import UP_TO_LEVEL
from raftsched.state.results import Result
from tests.released.releases import FIFTH, FIRST, FOURTH, PREVIOUS, RELEASES, SECOND, SEVENTH, SIXTH, THIRD, Released
from tests.sim.faults import upgrades
from tests.sim.faults.plan import FaultPlan
from tests.sim.faults.upgrades import NEW
from tests.sim.simulation import Settings, simulate
from tests.sim.world.timeline import Violation

CALM = Settings(fault_s=12.0, plan=FaultPlan(groups=()), upgrade_share=0.8)


def under_faults(seed: int, origin: Released) -> Settings:
    """Returns the seed's settings with few calls. The releases before the previous one also get the small sizes."""
    drawn = Settings.drawn(seed, fault_s=45.0)
    return replace(drawn, upgrade_share=0.4, client_pause_s=(1.0, 6.0), has_bursts=origin is not PREVIOUS)


# The upgrades from 0.2.0 to 0.7.0 run the migrations of levels 3 to 8, each on the data of the level before it. In
# CI, the upgrade from level 1 stands for the older ones.
@pytest.mark.parametrize(
    ("seed", "origin"),
    [
        pytest.param(seed, origin, marks=() if origin in (SIXTH, SEVENTH, PREVIOUS) else pytest.mark.soak)
        for seed, origin in [(102, SECOND), (101, THIRD), *enumerate((FOURTH, FIFTH, SIXTH, SEVENTH, PREVIOUS), 104)]
    ],
    ids=str,
)
def test_a_cluster_keeps_its_promises_while_it_is_upgraded_under_faults(
    seed: int, origin: Released, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(upgrades, "ORIGIN", origin)
    simulate(seed, settings=under_faults(seed, origin))


def test_a_cluster_keeps_its_promises_while_it_rises_from_level_1(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upgrades, "ORIGIN", FIRST)
    simulate(103, settings=under_faults(103, FIRST))


# In CI, the upgrades under faults replay the older releases with small sizes.
@pytest.mark.parametrize(
    "origin", [pytest.param(one, marks=() if one is PREVIOUS else pytest.mark.soak) for one in RELEASES], ids=str
)
def test_each_release_replays_with_the_small_sizes_of_a_seed(origin: Released, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upgrades, "ORIGIN", origin)
    simulate(1, settings=replace(CALM, has_bursts=True))


@pytest.mark.parametrize("wrong", ["raftsched.state.no_such_module.FULL", "raftsched.state.machine.NO_SUCH_CONSTANT"])
def test_a_name_that_the_release_does_not_define_is_an_error(wrong: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(upgrades._RELEASED_AS[str(PREVIOUS)], next(iter(upgrades._SIZES)), wrong)
    with pytest.raises(LookupError, match=f"does not define {wrong}"):
        upgrades.released_names(PREVIOUS)


def test_a_size_without_a_released_name_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(upgrades._RELEASED_AS[str(PREVIOUS)], next(iter(upgrades._SIZES)))
    with pytest.raises(LookupError, match="has no entry"):
        upgrades.released_names(PREVIOUS)


def test_a_row_that_is_written_before_its_level_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    open_session = table.APPLY["open_session"]

    def with_a_new_row(context: ApplyContext, command: object) -> Result:
        context.writer.put(context.tables.meta, b"new", b"row")
        return open_session(context, command)

    settings = replace(CALM, fault_s=3.0)
    monkeypatch.setitem(table.APPLY, "open_session", with_a_new_row)
    with monkeypatch.context() as gated:
        gated.setitem(UP_TO_LEVEL[PREVIOUS.level], "open_session", open_session)
        simulate(1, settings=settings)
    with pytest.raises(Violation, match="a change is not behind its level"):
        simulate(1, settings=settings)


def test_a_command_that_is_proposed_before_its_level_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(UP_TO_LEVEL[PREVIOUS.level], "assign_shards", None)
    with pytest.raises(Violation, match="a command that is not behind its level"):
        simulate(1, settings=CALM)


def test_a_leader_that_does_not_wait_for_all_members_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Upgrade, "_releases", lambda _: {1: NEW})
    with pytest.raises(Violation, match="were not ready"):
        simulate(1, settings=replace(CALM, fault_s=200.0, client_pause_s=(5.0, 20.0)))
