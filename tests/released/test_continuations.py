"""On a converted state, the live machine writes and answers as release 1.0.0 does, whichever release wrote the rows."""

import importlib
import sys
import zipimport
from collections.abc import Callable, Iterator
from importlib.util import module_from_spec
from itertools import islice
from typing import Any

import pytest

from raftsched.state.commands import table
from raftsched.store import keys
from raftsched.store.environment import View
from tests.released import seal
from tests.released.continuations import Case, FurtherEntries, cases, require_same, twins_of
from tests.released.releases import FIRST, SEALED_RELEASES, Released

ENTRIES = 60
# The most jobs and executions whose details are compared.
MOST_ITEMS = 25
# The archive has no queries. They get a package of their own, whose name is as long as "raftsched".
_PACKAGE = "_queries8"
_QUERIES = (
    "audit",
    "backfills",
    "cluster",
    "executions",
    "jobs",
    "journal",
    "occurrences",
    "outputs",
    "workflows",
)


def continue_state(case: Case) -> None:
    with twins_of(case) as twins:
        for number, entry in enumerate(FurtherEntries(twins).draw(ENTRIES), 1):
            twins.apply(entry)
            if number % (ENTRIES // 2) == 0:
                twins.require_same_rows()
        twins.require_same_rows()


@pytest.fixture(scope="module")
def released_queries(tmp_path_factory: pytest.TempPathFactory) -> str:
    """The name of a package with the queries of the sealed release."""
    entries = [f"state.queries.{name}" for name in (*_QUERIES, "search.executions", "search.jobs")]
    (archive := tmp_path_factory.mktemp("queries") / "queries.zip").write_bytes(seal.build(_PACKAGE, entries))
    sys.modules[_PACKAGE] = module_from_spec(zipimport.zipimporter(str(archive)).find_spec(_PACKAGE))
    return _PACKAGE


def answers(package: str, live: View) -> Iterator[tuple[str, Any]]:
    """Yields questions about the state, each with the answer of this package's queries."""

    def module(name: str) -> Any:
        return importlib.import_module(f"{package}.{name}")

    def found(scan: Iterator[Any]) -> list[tuple[int, bytes]]:
        return [progress.found for progress in scan if progress.found]

    environment = module("store.environment")
    view = environment.View(live.txn, environment.Tables(*live.tables.in_order))
    audit, backfills, cluster, executions, jobs, journal, occurrences, outputs, workflows = (
        module(f"state.queries.{name}") for name in _QUERIES
    )
    job_search, execution_search = module("state.queries.search.jobs"), module("state.queries.search.executions")
    job_filter, execution_filter = module("v1.job_pb2").JobFilter, module("v1.execution_pb2").ExecutionFilter
    texts = {"name_contains": "a"}, {"text": "o"}, {"payload_contains": "p"}, {"handler": "h"}

    yield "counts", cluster.counts(view)
    yield "workers", cluster.list_workers(view)
    yield "workflows", [*workflows.newest_workflows(view, keys.MAX_ID)]
    yield "audit", audit.list_records(view, audit.RecordFilter(), limit=MOST_ITEMS)
    yield "jobs by next run", found(job_search.by_next_run(view, job_filter(), (0, 0)))
    for wanted in (*texts, *({"state": state} for state in module("v1.job_pb2").JobState.values())):
        yield f"jobs with {wanted}", found(job_search.by_id(view, job_filter(**wanted), 0))
    for job, _ in _spread(found(job_search.by_id(view, job_filter(), 0))):
        yield f"job {job}", (record := jobs.get_job(view, job))
        yield f"job {job} by name", jobs.find_job_by_name(view, record.profile.namespace, record.row.name)
        yield f"skips of job {job}", executions.list_skipped(view, job, after_ms=None, limit=MOST_ITEMS)
        yield f"runs of job {job}", occurrences.recent_runs(view, record, 5)
        yield f"backfills of job {job}", backfills.list_backfills(view, [job], before=None, limit=MOST_ITEMS)
        yield f"audit of job {job}", audit.list_records(view, audit.RecordFilter(job=job), limit=5)
        history = execution_search.of_job(view, execution_filter(job_id=job), record.row.last_execution)
        yield f"executions of job {job}", found(history)
    newest = view.state().executions
    states = ({"states": [state]} for state in module("v1.execution_pb2").ExecutionState.values()[1:])
    for wanted in (*texts, *states, {"error_contains": "o"}, {"unresolved": True}):
        yield (
            f"executions with {wanted}",
            found(execution_search.newest_first(view, execution_filter(**wanted), newest)),
        )
    yield "dead letters", found(execution_search.dead_letters(view, execution_filter(namespace="default"), (0, 0)))
    for execution, _ in _spread(found(execution_search.newest_first(view, execution_filter(), newest))):
        yield f"execution {execution}", (record := executions.get_execution(view, execution))
        yield f"attempts of {execution}", executions.attempts_of(view, record)
        yield f"result of {execution}", _or_error(executions.get_result, view, execution)
        yield f"payload of {execution}", executions.own_payload(view, record)
        yield f"output of {execution}", outputs.get_outputs(view, execution)
        yield f"journal of {execution}", journal.list_entries(view, execution, limit=MOST_ITEMS)
        if group := record.failure_group_id:
            in_group = execution_search.newest_first(view, execution_filter(failure_group=group), newest)
            yield f"failures like {execution}", found(in_group)


def _spread(items: list[Any]) -> list[Any]:
    return items[:: 1 + len(items) // MOST_ITEMS]


def _or_error(query: Callable[..., Any], *arguments: object) -> Any:
    """Returns the answer, or the error that a caller would get."""
    try:
        return query(*arguments)
    except Exception as error:
        if not hasattr(error, "reason"):
            raise
        return error


def compare_answers(case: Case, package: str) -> None:
    """Compares them on the settled state, and again when some of its rows have changed."""
    with twins_of(case) as twins:
        entries = FurtherEntries(twins).draw(ENTRIES)
        for count in (0, ENTRIES // 4):
            for entry in islice(entries, count):
                twins.apply(entry)
            twins.live.commit()
            both = (answers(one, twins.live.view()) for one in (package, "raftsched"))
            for (question, expected), (_, found) in zip(*both, strict=True):
                require_same(expected, found, question)


@pytest.mark.parametrize("release", SEALED_RELEASES, ids=str)
def test_both_machines_make_the_same_writes(release: Released) -> None:
    for case in cases(release, 9, seed=1):
        continue_state(case)


@pytest.mark.parametrize("release", SEALED_RELEASES[:-1], ids=str)
def test_both_releases_give_the_same_answers(release: Released, released_queries: str) -> None:
    for case in cases(release, 4, seed=2):
        compare_answers(case, released_queries)


@pytest.mark.soak
@pytest.mark.parametrize("release", SEALED_RELEASES, ids=str)
def test_a_large_sample_has_the_same_writes_and_answers(release: Released, released_queries: str) -> None:
    for case in cases(release, 40, seed=3):
        continue_state(case)
    for case in cases(release, 10, seed=4):
        compare_answers(case, released_queries)


def test_another_write_for_an_old_job_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    pause = table.APPLY["pause_job"]
    monkeypatch.setitem(table.APPLY, "pause_job", lambda context, one: pause(context, type(one)(job=one.job, note="?")))
    with pytest.raises(AssertionError, match="another digest"):
        [*map(continue_state, cases(FIRST, 30, seed=1))]
