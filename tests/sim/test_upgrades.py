"""Clusters with mixed releases keep their promises, and the simulator detects a missing level check."""

from dataclasses import replace

import pytest

from raftsched.model import levels
from raftsched.model.errors import InvalidField
from raftsched.node.upgrade import Upgrade
from raftsched.state.commands import table
from raftsched.state.context import ApplyContext
from raftsched.state.results import Result
from tests.released.golden import Log
from tests.released.releases import EIGHTH, PREVIOUS, Released
from tests.sim.faults.plan import FaultPlan
from tests.sim.faults.upgrades import NEW
from tests.sim.simulation import Settings, simulate
from tests.sim.world.timeline import Violation

CALM = Settings(fault_s=12.0, plan=FaultPlan(groups=()), upgrade_share=0.8)


@pytest.mark.parametrize(
    ("seed", "has_bursts", "old"),
    [(106, True, PREVIOUS), (108, False, PREVIOUS), (107, True, EIGHTH), (108, False, EIGHTH)],
    ids=str,
)
def test_a_cluster_keeps_its_promises_while_it_is_upgraded_under_faults(
    seed: int, has_bursts: bool, old: Released
) -> None:
    drawn = replace(Settings.drawn(seed, fault_s=45.0), upgrades_from=old)
    simulate(seed, settings=replace(drawn, upgrade_share=0.4, client_pause_s=(1.0, 6.0), has_bursts=has_bursts))


def test_the_previous_release_replays_with_the_small_sizes_of_a_seed() -> None:
    simulate(1, settings=replace(CALM, has_bursts=True, has_tiny_head_log=True))


def test_a_size_that_the_previous_release_does_not_define_is_an_error() -> None:
    log = Log("empty", [], constants={"raftsched.state.machine.NO_SUCH_SIZE": 1})
    with pytest.raises(AssertionError, match="does not have the attribute 'NO_SUCH_SIZE'"):
        PREVIOUS.run("-m", "tests.released.golden", given=log.line())


def test_a_row_that_is_written_before_its_level_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    open_session = table.APPLY["open_session"]

    def write_a_row_from(level: int) -> None:
        def with_a_new_row(context: ApplyContext, command: object) -> Result:
            if context.level >= level:
                context.writer.put(context.tables.meta, b"new", b"row")
            return open_session(context, command)

        monkeypatch.setitem(table.APPLY, "open_session", with_a_new_row)

    settings = replace(CALM, fault_s=3.0)
    write_a_row_from(levels.HIGHEST)
    simulate(1, settings=settings)
    write_a_row_from(PREVIOUS.level)
    with pytest.raises(Violation, match="a change is not behind its level"):
        simulate(1, settings=settings)


def test_a_command_that_is_proposed_before_its_level_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    assign_shards = table.APPLY["assign_shards"]

    def as_a_new_command(context: ApplyContext, command: object) -> Result:
        if context.level < levels.HIGHEST:
            context.state.unintelligible += 1
            raise InvalidField("names no operation that exists at this level", field="op")
        return assign_shards(context, command)

    monkeypatch.setitem(table.APPLY, "assign_shards", as_a_new_command)
    with pytest.raises(Violation, match="a command that is not behind its level"):
        simulate(1, settings=CALM)


def test_a_leader_that_does_not_wait_for_all_members_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Upgrade, "_releases", lambda _: {1: NEW})
    with pytest.raises(Violation, match="were not ready"):
        simulate(1, settings=replace(CALM, fault_s=200.0, client_pause_s=(5.0, 20.0)))
