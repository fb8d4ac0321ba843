"""ListJobs with `host_jobs` finds every job of a host, at a cost that does not depend on other jobs."""

from collections.abc import AsyncIterator
from functools import partial
from itertools import product
from pathlib import Path

import pytest

from raftsched.api.jobs.listing import JobListing
from raftsched.api.search import search_page
from raftsched.api.search.paging import Listing, encode_text_token, encode_token
from raftsched.client import Client, InvalidField, JobOrder, JobSpec, JobState
from raftsched.model import errors
from raftsched.state.queries.search import host_jobs
from raftsched.v1.job_pb2 import JobFilter, ListJobsRequest
from tests.unit.api.support import Api
from tests.unit.state.support.sealed import SealedNode
from tests.unit.state.support.searches import all_pages

# As prefixes of names, these queues sort in another order than on their own.
QUEUES = ("db", "db-1", "db.1", "db1", "z" * 63)
# With the last namespace, the index truncates some names before their slash, and others right at it.
NAMESPACES = ("default", "ops", "ops-2", "n" * 32, "n" * 39)


def spec(name: str, queue: str = "db", handler: str = "shell.run", namespace: str = "", **labels: str) -> JobSpec:
    payload = {"command": "true"}
    return JobSpec(
        handler, name=name, queue=queue, namespace=namespace, labels=labels, cron="0 0 1 1 *", payload=payload
    )


@pytest.fixture
async def client(api: Api) -> AsyncIterator[Client]:
    async with Client([api.address]) as client:
        yield client


@pytest.mark.parametrize("page_cost", [1, search_page.PAGE_MAX_COST])
async def test_the_jobs_of_hosts_are_found_among_similar_names(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch, page_cost: int
) -> None:
    monkeypatch.setattr(search_page, "PAGE_MAX_COST", page_cost)
    wanted, others = [spec("crontab:/etc/crontab:0123456789abcdef", namespace="ops")], []
    for namespace, queue in product(NAMESPACES, QUEUES):
        wanted += [spec(f"{queue}/{name}", queue, namespace=namespace) for name in ("a", "é" * 90, "é" * 91)]
        wanted.append(spec(f"{queue}/declared", queue, "report", namespace, host=queue))
        others += [spec(queue + end, queue, namespace=namespace) for end in ("", " a", "-", "-x/a", ".x", "0", "@a/b")]
        others.append(spec(f"{queue}/send@user", queue, "report", namespace))
        others.append(spec(f"{queue}/moved", "elsewhere", namespace=namespace, host=queue))
    await client.create_many([*others, *wanted, spec("/"), spec("é")])
    await client.pause("db/a")
    api.core.machine.commit()

    found: list[tuple[str, str | None]] = []
    request = ListJobsRequest(host_jobs=True, page_size=7)
    while True:
        page = await JobListing(request).fetch_page(api.core.store)
        found += ((job.namespace, job.name) for job in page.jobs)
        if not page.next_page_token:
            break
        request.page_token = page.next_page_token
    assert sorted(found) == sorted((one.namespace, one.name) for one in wanted)
    of_ops = [(job.namespace, job.name) async for job in client.list(host_jobs=True, namespace="ops")]
    assert of_ops == [one for one in found if one[0] == "ops"]
    assert [job.name async for job in client.list(host_jobs=True, state=JobState.PAUSED)] == ["db/a"]


async def test_other_jobs_add_no_cost(api: Api, client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host_jobs, "PROGRESS_COST", 1)
    await client.create_many([spec(f"{queue}/backup", queue) for queue in QUEUES])
    costs = []
    for users in (range(1), range(1, 100)):
        names = product(("db-user", "db@", "user-", "users/"), users)
        await client.create_many([spec(f"{prefix}{user}", handler="digest") for prefix, user in names])
        api.core.machine.commit()
        with api.core.store.read() as view:
            reports = list(host_jobs.by_name(view, JobFilter(), b""))
        assert sum(one.found is not None for one in reports) == len(QUEUES)
        costs.append(sum(one.cost for one in reports))
    assert costs[0] == costs[1]


@pytest.mark.parametrize("limit", [1, 10])
def test_hashed_names_are_found_after_the_others(tmp_path: Path, limit: int) -> None:
    sealed, shell = SealedNode(tmp_path / "state", level=1), {"handler": "shell.run", "queue": "db"}
    old = sealed.create(2, names=["crontab:/etc/crontab:0123456789abcdef", "db/backup"], **shell)
    sealed.create(2, names=["backup", "web/backup"], **shell)
    with sealed.converted() as node:
        new = node.create(names=["db/vacuum"], **shell)
        node.machine.commit()
        with node.store.read() as view:
            found = all_pages(partial(host_jobs.by_name, view, JobFilter()), b"", limit)
    assert (found[:1], sorted(found[1:])) == (new, old)


async def test_an_order_is_refused(client: Client) -> None:
    with pytest.raises(InvalidField, match="host_jobs"):
        await anext(client.list(host_jobs=True, order=JobOrder.NEWEST))


@pytest.mark.parametrize(
    "token",
    [
        encode_token(Listing.JOBS, b"", 1),
        *(encode_text_token(Listing.HOST_JOBS, b"", one) for one in ("x", "61" * 600)),
    ],
    ids=["of another list", "garbled", "too long"],
)
def test_a_wrong_page_token_is_refused(token: str) -> None:
    with pytest.raises(errors.InvalidField, match="token"):
        JobListing(ListJobsRequest(host_jobs=True, page_token=token))
