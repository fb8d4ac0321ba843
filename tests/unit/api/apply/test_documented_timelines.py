"""Runs the timelines of docs/replacing-jobs.md. The test cluster's clock starts at 08:00."""

from dataclasses import replace

from raftsched.client import Client, DependencyRule, JobSpec, Node, OverlapPolicy, WorkflowSpec
from raftsched.state.results import Leased
from tests.unit.api.apply.support import handlers_in, lease, outcomes
from tests.unit.api.support import START_MS, Api

EVERY_TEN_MINUTES = "*/10 * * * *"


class Timeline:
    """A worker that starts every execution as soon as it is ready, and finishes it when the test says so."""

    def __init__(self, api: Api) -> None:
        self._api = api
        self._running: dict[str, Leased] = {}

    def at(self, time: str, finish: str | None = None) -> list[str]:
        """Sets the clock, lets the run `finish` succeed, and returns the runs that start, as in "load#1 08:10"."""
        self._api.core.now_ms = START_MS + int(time.removeprefix("08:")) * 60_000
        if finish is not None:
            self._api.core.succeed(self._running.pop(finish))
        leased, started = lease(self._api), []
        for execution, job, handler, tick_ms in zip(
            leased.executions, leased.jobs, handlers_in(leased), leased.scheduled_for_ms, strict=True
        ):
            started.append(f"{handler}#{job} 08:{(tick_ms - START_MS) // 60_000}")
            self._running[started[-1]] = replace(leased, executions=[execution])
        self._api.core.machine.commit()
        return sorted(started)


def scheduled(name: str, overlap: OverlapPolicy = OverlapPolicy.SKIP) -> JobSpec:
    return JobSpec(name, name=name, cron=EVERY_TEN_MINUTES, overlap=overlap)


def downstream(name: str, upstream: str, rule: DependencyRule = DependencyRule.ALL_SUCCESS) -> JobSpec:
    return JobSpec(name, name=name, depends_on=[upstream], rule=rule)


async def states(sdk: Client, *jobs: int) -> list[str]:
    return [(await sdk.get(job)).state for job in jobs]


async def test_a_job_is_replaced_while_it_runs(api: Api, sdk: Client) -> None:
    timeline, load, mail = Timeline(api), scheduled("load"), downstream("mail", "report")
    await outcomes(sdk, [load, downstream("report", "load"), mail])
    assert timeline.at("08:10") == ["load#1 08:10"]
    assert timeline.at("08:11", finish="load#1 08:10") == ["report#2 08:10"]

    timeline.at("08:12")
    deployed = await outcomes(sdk, [load, downstream("report", "load", DependencyRule.ALL_DONE), mail])
    assert deployed == {"load": "UNCHANGED", "report": "REPLACED", "mail": "REPLACED"}
    assert await states(sdk, 2, 3) == ["PAUSED", "CANCELLED"]

    assert timeline.at("08:14", finish="report#2 08:10") == ["mail#5 08:10"]
    assert await states(sdk, 2) == ["CANCELLED"]
    assert timeline.at("08:20") == ["load#1 08:20"]
    assert timeline.at("08:21", finish="load#1 08:20") == ["report#4 08:20"]


async def test_a_workflow_is_replaced_in_the_middle_of_a_run(api: Api, sdk: Client) -> None:
    timeline = Timeline(api)
    steps = [
        Node("extract", JobSpec("extract", cron=EVERY_TEN_MINUTES, overlap=OverlapPolicy.QUEUE)),
        Node("load", JobSpec("load"), depends_on=["extract"]),
    ]
    await outcomes(sdk, [WorkflowSpec("etl", steps)])
    assert timeline.at("08:10") == ["extract#1 08:10"]

    timeline.at("08:15")
    mail = Node("mail", JobSpec("mail"), depends_on=["load"])
    assert await outcomes(sdk, [WorkflowSpec("etl", [*steps, mail])]) == {"etl": "REPLACED"}
    assert await states(sdk, 1, 2) == ["COMPLETED", "BLOCKED"]

    assert timeline.at("08:20") == []
    assert timeline.at("08:22", finish="extract#1 08:10") == ["extract#3 08:20", "load#2 08:10"]
    assert timeline.at("08:23", finish="load#2 08:10") == []
    assert await states(sdk, 1, 2) == ["CANCELLED", "CANCELLED"]
    assert timeline.at("08:24", finish="extract#3 08:20") == ["load#4 08:20"]
    assert timeline.at("08:25", finish="load#4 08:20") == ["mail#5 08:20"]


async def test_a_job_is_pruned_with_its_downstream(api: Api, sdk: Client) -> None:
    timeline = Timeline(api)
    export, notify = scheduled("export", OverlapPolicy.QUEUE), downstream("notify", "export", DependencyRule.ALL_DONE)
    await outcomes(sdk, [export, notify])
    assert timeline.at("08:10") == ["export#1 08:10"]
    assert timeline.at("08:20") == []

    timeline.at("08:25")
    assert await outcomes(sdk, []) == {"export": "PRUNED", "notify": "PRUNED"}
    assert await states(sdk, 1, 2) == ["COMPLETED", "CANCELLED"]
    assert [one.skipped async for one in sdk.occurrences(1) if one.skipped] == ["CANCELLED"]

    assert timeline.at("08:27", finish="export#1 08:10") == []
    assert await states(sdk, 1) == ["CANCELLED"]
    assert timeline.at("08:30") == []


async def test_a_successor_with_a_new_upstream_does_not_run_a_tick_again(api: Api, sdk: Client) -> None:
    timeline, roots, mail = Timeline(api), [scheduled("load"), scheduled("clean")], downstream("mail", "report")
    await outcomes(sdk, [*roots, downstream("report", "load"), mail])
    assert timeline.at("08:10") == ["clean#2 08:10", "load#1 08:10"]
    assert timeline.at("08:11", finish="load#1 08:10") == ["report#3 08:10"]
    await outcomes(sdk, [*roots, downstream("report", "clean"), mail])
    assert timeline.at("08:13", finish="report#3 08:10") == ["mail#6 08:10"]
    assert timeline.at("08:14", finish="mail#6 08:10") == []
    assert timeline.at("08:15", finish="clean#2 08:10") == []
    assert timeline.at("08:20") == ["clean#2 08:20", "load#1 08:20"]
    assert timeline.at("08:21", finish="clean#2 08:20") == ["report#5 08:20"]
