"""The product agrees with its reference model for a few seeds, and a mutant is detected and reported."""

import copy
from collections.abc import Callable
from contextlib import AbstractContextManager

import pytest

from raftsched.state.rules.retention import removal
from raftsched.state.rules.stopping import pausing
from raftsched.state.scheduler.queues import Queues
from raftsched.store import rows
from tests.reference import node, trial
from tests.reference.operations import OPERATIONS
from tests.sim.mutants import job_key_mutants, tree_mutants

# The seeds of CI, each with operations that it must draw. Every operation is listed for some seed.
SEEDS = {
    4: "adopt backfill_job change_workflow create_workflow deploy remove_history trigger_job",
    # It pauses a backfill, and closes a job's next tick.
    10: "change_calendar",
    # It replays with and without progress.
    18: "",
    # An execution is released, fails, and still gets its retry.
    22: "",
    # Steps overlap that share only a job name.
    68: "",
    # Retention keeps a declared job that can never run.
    71: "",
    # One command line cancels a parent and its child.
    1052: "change_executions change_jobs change_with_bad_filter create_job finish update_job wait work work_as_parent",
    # `why` must not advise a bulk replay that a job key would refuse in part.
    2010: "misuse_key",
    2116: "cancel_by_key create_backlog misuse_tree repeat_request send send_signal",
    # Between them, these two give bulk actions each of the filters `text`, `payload_contains` and `key`.
    3003: "",
    3006: "",
    4037: "search switch_breaker switch_service",
    # It has jobs that start at most once, and its bulk replay crosses the ids that restores have skipped.
    5013: "",
    # Fair shares would reorder the jobs that have `fifo`.
    6007: "",
    7053: "close_circuits switch_streaks",
    8018: "cancel_flow work_as_long_flow",
    # An error step does not wait for the replay of a pruned upstream.
    8084: "",
    # A tenant whose own limit has only a weight stays within the default's concurrency.
    9001: "",
    10008: "work_as_loop",
}
# The rare states that seeds must reach.
REACHED = {4037: {"paced handler", "open breaker"}, 7053: {"open breaker", "spared probe"}}
REACHED[8018] = {"cleanup", "later round", "unclaimed step"}
REACHED[10008] = {"later round", "queued signal"}
# Between them, these have workflows, calendars, deployments, trees, job keys, searches, outages and `fifo`.
SHORT_SEEDS = (10, 1052, 2116, 4037, 6007)
# The first seeds that detect the mutants. The search continues from here if the random draws change.
FIRST_MUTANT_SEED = 28
FIRST_TREE_MUTANT_SEED = 1_060
FIRST_OUTAGE_MUTANT_SEED = 7_053


@pytest.mark.parametrize(
    "seed", [pytest.param(seed, marks=pytest.mark.suite("short") if seed in SHORT_SEEDS else ()) for seed in SEEDS]
)
def test_the_rules_hold_and_a_seed_draws_its_operations(seed: int) -> None:
    outcome = trial.run(seed)
    assert not outcome.faults, "\n".join(map(str, outcome.faults.values()))
    assert set(SEEDS[seed].split()) <= set(outcome.made)
    assert REACHED.get(seed, set()) <= outcome.reached


@pytest.mark.suite("short")
def test_every_operation_must_be_drawn_by_some_seed() -> None:
    assert {name for names in SEEDS.values() for name in names.split()} == {one.__name__ for one in OPERATIONS}


@pytest.mark.soak
@pytest.mark.parametrize(
    "seed", [1, 2, 3, 5, 6, 17, 2110, 4017, 4053, 4066, 4076, 4103, 5000, 5009, 6000, 6001, 6003, 7010, 8009, 8012]
)
def test_the_rules_hold_for_further_seeds(seed: int) -> None:
    faults = trial.run(seed).faults
    assert not faults, "\n".join(map(str, faults.values()))


@pytest.mark.suite("short")
def test_a_fault_names_its_rule_its_seed_and_its_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pausing, "is_pausable", lambda job_row: job_row[rows.JOB_STATE] in pausing._PAUSABLE)
    fault = next(fault for seed in range(FIRST_MUTANT_SEED, 100) if (fault := trial.run(seed).faults.get(6)))
    assert str(fault).startswith(f"seed {fault.seed} breaks rule 6: UPSTREAM_FAILED can come back")
    assert any(verb in fault.steps[-1] for verb in ("pause", "resume"))
    assert all(step in str(fault) for step in fault.steps)


@pytest.mark.soak
@pytest.mark.parametrize(
    ("mutant", "text"),
    [
        (tree_mutants.forgets_an_early_wake_up, "SUSPENDED, not WAITING"),
        (tree_mutants.forgets_the_key_of_a_spawn, "the spawn is (2, "),
    ],
)
def test_a_lost_wake_up_and_a_doubled_spawn_are_detected(
    mutant: Callable[[], AbstractContextManager[object]], text: str
) -> None:
    seeds = [seed for seed in range(FIRST_TREE_MUTANT_SEED, 1_300) if {"trees", "few roots"} <= trial.features_of(seed)]
    with mutant():
        assert any(text in fault.text for seed in seeds for fault in trial.run(seed).faults.values())


@pytest.mark.soak
@pytest.mark.parametrize(
    ("mutant", "text"),
    [
        (job_key_mutants.overtakes_the_job_ahead, "is ready too early"),
        (job_key_mutants.keeps_the_old_arguments, "has the settings"),
        (job_key_mutants.forgets_that_a_send_was_merged, "the repeat returns"),
        (job_key_mutants.never_releases_the_waiting_job, "is still deferred"),
        (job_key_mutants.frees_the_key_of_a_stopping_handler, "is ready too early"),
    ],
)
def test_a_mutant_of_job_keys_is_detected(mutant: Callable[[], AbstractContextManager[object]], text: str) -> None:
    seeds = [seed for seed in range(trial.FIRST_KEY_SEED, 2_100) if "job keys" in trial.features_of(seed)]
    with mutant():
        assert any(text in fault.text for seed in seeds for fault in trial.run(seed).faults.values())


@pytest.mark.soak
def test_a_probe_that_costs_an_attempt_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    ((module, name, settings),) = node.SHORT_STREAKS
    mutant = copy.deepcopy(settings)
    mutant.sparing_ms = 0
    monkeypatch.setattr(node, "SHORT_STREAKS", ((module, name, mutant),))
    assert any(17 in trial.run(seed).faults for seed in range(FIRST_OUTAGE_MUTANT_SEED, 7_200))


def test_leaks_in_the_store_and_in_memory_are_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(removal, "_remove_prefixed", lambda *_: None)
    monkeypatch.setattr(Queues, "forget", lambda *_: None)
    text = trial.run(1, range(24)).faults[11].text
    assert "'payloads'" in text
    assert "'Queues._rates'" in text
