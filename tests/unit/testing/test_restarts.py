"""Runs each generated flow once without interruption, and once with a restart at every point."""

from collections.abc import Iterator
from typing import Any

import pytest
from google.protobuf.message import Message

from raftsched import JobState
from raftsched.client.attempt.dedup import Calls
from raftsched.client.flows import ordering
from raftsched.client.flows.run import Run
from raftsched.testing import LocalCluster
from tests.unit.testing.restart_plans import Action, Guarded, Planner, Send, Signal, Sleep, Spawn, Step, Together
from tests.unit.testing.restart_trials import TRIES, Shop, Trial


@pytest.fixture
def shop(cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> Shop:
    """Kills a run at its trial's point: the run ends at once, and none of its further requests reaches the cluster."""
    shop, ask, killed = Shop(), Run.ask, set()

    def pass_point(run: Run) -> None:
        trial = shop.trials[-1]
        trial.points += 1
        if trial.points == trial.restart_at or run in killed:
            killed.add(run)
            run.snooze(0, "the worker restarts")

    async def ask_between_points(run: Run, calls: Calls, request: Message) -> Any:
        pass_point(run)
        response = await ask(run, calls, request)
        pass_point(run)
        return response

    monkeypatch.setattr(Run, "ask", ask_between_points)
    cluster.raise_errors = False
    cluster.add_worker(shop.app)
    return shop


def each_action(actions: list[Action]) -> Iterator[Action]:
    for action in actions:
        yield action
        yield from each_action(action.body) if isinstance(action, Guarded) else ()


def run_trial(cluster: LocalCluster, shop: Shop, trial: Trial) -> tuple[JobState, list[str]]:
    """Returns the flow's final state, and those of its effects that do not depend on a race."""
    shop.trials.append(trial)
    sent = shop.flow.send(len(shop.trials) - 1)
    ran = cluster.advance(0.5)
    for action in each_action(trial.plan):
        if isinstance(action, Signal) and action.arrives and sent.state() is JobState.ACTIVE:
            sent.signal(action.name, action.name)
    ran += cluster.advance(10)
    errors = [one.error for one in ran if one.handler == "flow" and one.error is not None]
    trial.faults += [repr(error) for error in errors if not is_planned(error)]
    # A run that ends before the journal shows a failure as handled leaves that step one more try.
    most = TRIES + bool(trial.restart_at) + len(errors)
    trial.faults += [f"{name} has had {count} tries" for name, count in trial.tries.items() if count > most]
    # Only a request id keeps a send from being repeated after a crash.
    sends = {one.name for one in each_action(trial.plan) if isinstance(one, Send) and one.way != "request id"}
    for name, count in trial.effects.items():
        if count > 1 + (name in sends and bool(trial.restart_at)):
            trial.faults.append(f"{name} has taken effect {count} times")
    return sent.state(), sorted(trial.effects.keys() - trial.racing)


def is_planned(error: BaseException) -> bool:
    names = ("Declined", "ConnectionError", "ChildFailed", "WaitTimeout", "ExceptionGroup")
    return type(error).__name__ in names or "outside of a step" in str(error)


def faults_of(cluster: LocalCluster, shop: Shop, plan: list[Action]) -> Iterator[str]:
    expected = run_trial(cluster, shop, whole := Trial(plan, None))
    yield from whole.faults
    for point in range(1, whole.points + 1):
        state, effects = outcome = run_trial(cluster, shop, trial := Trial(plan, point))
        # Every plan waits after its loose sends, and so is refused. A restart after such a send has it refused sooner.
        is_refused_sooner = trial.tries_before and state == expected[0] and set(effects) < set(expected[1])
        if outcome != expected and not is_refused_sooner:
            trial.faults.append(f"the outcome is {outcome}, and not {expected}")
        yield from (f"after a restart at the point {point}, {fault}" for fault in trial.faults)


@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", [2, *(pytest.param(n, marks=pytest.mark.suite("long")) for n in range(10, 22))])
def test_a_restart_at_any_point_changes_no_effect(cluster: LocalCluster, shop: Shop, seed: int) -> None:
    plan = Planner(seed).plan()
    assert next(faults_of(cluster, shop, plan), None) is None, plan


@pytest.mark.parametrize("following", [Step("ship", "flaky"), Spawn("parcels", "query is flaky")])
def test_a_restart_repeats_no_send_between_steps(cluster: LocalCluster, shop: Shop, following: Action) -> None:
    plan = [Step("charge", "works"), Send("receipt", "loose"), following, Sleep("")]
    assert next(faults_of(cluster, shop, plan), None) is None


def test_a_later_run_with_another_winner_is_noticed(
    cluster: LocalCluster, shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ordering, "_in_order", lambda _entries: [])
    race = Together("race", [[Step("north", "flaky")], [Step("south", "works")]], Step("book", "works"))
    assert "an earlier effect has followed" in next(faults_of(cluster, shop, [race, Sleep(""), Step("pay", "works")]))
