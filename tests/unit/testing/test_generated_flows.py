"""The test kit passes the generated flows of the conformance suite, and those notice a fault in the journal."""

import pytest

from tests.conformance.flows.batches import each_batch, run_in_test_kit
from tests.sim.mutants import tree_mutants


@pytest.mark.suite("long")
@each_batch
async def test_generated_flows_lose_and_double_no_work(seeds: range) -> None:
    batch = await run_in_test_kit(seeds)
    if report := batch.report():
        pytest.fail(report)
    assert any(trial.accidents["lost pause"] for trial in batch.trials)


@pytest.mark.suite("long")
async def test_a_step_that_runs_again_after_its_fallback_is_noticed() -> None:
    with tree_mutants.leaves_a_failure_unhandled():
        assert "has taken effect 1 times, not 0" in (await run_in_test_kit(range(1))).report()
