"""An apply while a tick propagates through dependent jobs: each job runs that tick once, after its upstreams."""

import random
from dataclasses import replace
from unittest.mock import patch

import pytest

from raftsched.client import Client, DependencyRule, JobSpec, Node, OverlapPolicy, WorkflowSpec
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Leased, Result
from raftsched.state.rules.executions import completions
from tests.soak import seeds
from tests.unit.api.apply.support import downstream, handlers_in, lease, outcomes, run_all
from tests.unit.api.support import Api

RULES = (DependencyRule.ALL_SUCCESS, DependencyRule.ALL_DONE, DependencyRule.NONE_FAILED)


def root(name: str) -> JobSpec:
    return JobSpec(name, name=name, cron="* * * * *")


class Worker:
    """Leases whatever is ready, and finishes executions in random order."""

    def __init__(self, api: Api, rng: random.Random) -> None:
        self._api, self._rng = api, rng
        self._running: list[tuple[str, Leased]] = []
        self.log: list[tuple[str, str]] = []

    def work(self, ends: int) -> None:
        self._take()
        while self._running and (ends := ends - 1) >= 0:
            handler, leased = self._running.pop(self._rng.randrange(len(self._running)))
            self._api.core.succeed(leased)
            self.log.append(("end", handler))
            self._take()

    def _take(self) -> None:
        leased = lease(self._api)
        for execution, handler in zip(leased.executions, handlers_in(leased), strict=True):
            self._running.append((handler, replace(leased, executions=[execution])))
            self.log.append(("start", handler))


@pytest.mark.parametrize("seed", seeds(6, 40))
async def test_a_replacement_keeps_the_order_of_a_tick(
    api: Api, sdk: Client, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    rng, specs = random.Random(seed), {name: root(name) for name in "ax"}
    for name in "bcde":
        specs[name] = downstream(name, *rng.sample([*specs], rng.randint(1, 2)), rule=rng.choice(RULES))
    await outcomes(sdk, specs.values())
    worker, apply = Worker(api, rng), api.core.apply
    api.core.now_ms += 60_000
    worker.work(rng.randrange(4))

    def apply_and_work(command: command_pb2.Command) -> Result:
        result = apply(command)
        if command.HasField("ensure") and seed % 2:
            worker.work(rng.randrange(4))
        return result

    monkeypatch.setattr(api.core, "apply", apply_and_work)
    name = rng.choice("bc")
    specs[name] = replace(specs[name], rule=rng.choice([rule for rule in RULES if rule != specs[name].rule]))
    await outcomes(sdk, specs.values())
    worker.work(100)
    assert sorted(handler for event, handler in worker.log if event == "start") == sorted(specs)
    for name, spec in specs.items():
        assert all(worker.log.index(("end", one)) < worker.log.index(("start", name)) for one in spec.depends_on)


async def test_a_downstream_is_notified_when_the_successor_of_its_upstream_fails_at_once(api: Api, sdk: Client) -> None:
    def listed(rule: DependencyRule) -> list[JobSpec]:
        return [root("a"), root("x"), downstream("b", "a", "x", rule=rule), downstream("c", "b", rule=RULES[1])]

    await outcomes(sdk, listed(DependencyRule.ALL_DONE))
    leased = lease(api, 60)
    api.core.fail(replace(leased, executions=leased.executions[:1]))
    await outcomes(sdk, listed(DependencyRule.ALL_SUCCESS))
    assert run_all(api) == [("c", 60)]


async def test_the_downstream_of_a_named_step_gets_the_last_run_of_the_replaced_workflow(api: Api, sdk: Client) -> None:
    def listed(step: str) -> list[JobSpec | WorkflowSpec]:
        return [
            WorkflowSpec("w", [Node("a", root("a")), Node(step, JobSpec(step), depends_on=["a"])]),
            downstream("outside", "a"),
        ]

    await outcomes(sdk, listed("old"))
    leased = lease(api, 60)
    assert await outcomes(sdk, listed("new")) == {"w": "REPLACED", "outside": "REPLACED"}
    api.core.succeed(leased)
    assert run_all(api) == [("old", 60), ("outside", 60)]
    assert run_all(api, 60) == [("a", 120), ("new", 120), ("outside", 120)]


async def test_why_names_the_apply_that_suppresses_a_job(api: Api, sdk: Client) -> None:
    await outcomes(sdk, [root("a"), downstream("b", "a", rule=DependencyRule.ALL_DONE)])
    api.core.apply(command_pb2.Command(suppress_jobs=command_pb2.SuppressJobs(jobs=[2])))
    assert run_all(api, 60, failing={"a"}) == [("a", 60)]
    assert "an apply that has not finished" in (await sdk.explain("b")).summary


async def test_updating_an_upstream_starts_no_downstream_that_the_same_call_prunes(api: Api, sdk: Client) -> None:
    queueing = replace(root("a"), overlap=OverlapPolicy.QUEUE)
    await outcomes(sdk, [queueing, root("x"), downstream("join", "a", "x", rule=DependencyRule.ALL_DONE)])
    leased = lease(api, 60)
    api.core.succeed(replace(leased, executions=[leased.executions[leased.jobs.index(2)]]))
    assert run_all(api, 60) == [("x", 120)]
    assert await outcomes(sdk, [root("a"), root("x")]) == {"a": "UPDATED", "x": "UNCHANGED", "join": "PRUNED"}
    assert not [one async for one in sdk.executions(3)]


async def test_a_prune_cancels_the_unstarted_executions_of_all_roots_as_one_batch(api: Api, sdk: Client) -> None:
    roots = [Node(f"r{number}", JobSpec("h", cron="* * * * *")) for number in range(20)]
    await outcomes(sdk, [WorkflowSpec("wide", [*roots, Node("last", JobSpec("h"), depends_on=["r0", "r1"])])])
    api.core.now_ms += 60_000
    api.core.fire()
    with patch.object(completions, "ended", wraps=completions.ended) as ended:
        assert await outcomes(sdk, []) == {"wide": "PRUNED"}
    assert [len(call.args[1]) for call in ended.call_args_list] == [len(roots)]
    assert run_all(api, 60) == []
