"""`raftsched why` takes the id of a real Celery task."""

import json
from collections.abc import Callable, Iterator

import pytest

from raftsched.cli import why_command
from raftsched.client import Job, JobState, SyncClient
from tests.cluster.celery.shop import Shop
from tests.unit.cli.conftest import CommandLine


def why(shop: Shop, *arguments: str) -> tuple[int, str, str]:
    result = CommandLine(shop.cluster.addresses[1]).run("why", "--namespace", shop.namespace, *arguments)
    return result.exit_code, result.stdout, result.stderr


def test_a_failed_task_is_explained_by_its_job_and_then_by_its_state(served: Shop) -> None:
    result = served.send("charge", "ada\x1b", task_id="Bestellung 7/größe", argsrepr="(...)")
    served.wait_state(result.id, JobState.DEAD_LETTER)
    (job,) = served.jobs(result.id)
    state = f"The Celery task {result.id} has the state FAILURE: CardDeclined: the card of ada\\x1b has expired.\n"
    _, text, _ = why(served, result.id)
    assert f"of job {job.id} failed" in text
    assert text.endswith(f"Also: {state}")
    served.client.delete(job.id)
    assert why(served, result.id) == (0, state, "")
    result.forget()
    code, _, error = why(served, result.id)
    assert (code, "There is no job named" in error) == (3, True)


def test_a_retried_task_is_explained_by_its_newest_job(served: Shop) -> None:
    result = served.send("retry_once", "again", task_id="4711")
    served.get(result)
    first, retry = sorted(job.id for job in served.jobs(result.id))
    found = json.loads(why(served, "--name", "4711", "--json")[1])
    assert found["job_id"] == retry != first
    assert found["also"][-1]["summary"] == "The Celery task 4711 has the state SUCCESS."


def test_a_large_result_has_a_state_too(served: Shop) -> None:
    result = served.send("repeat", "x", 500_000)
    served.get(result)
    assert why(served, result.id)[1].endswith(f"Also: The Celery task {result.id} has the state SUCCESS.\n")


def test_a_search_that_takes_too_long_says_so(served: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    def search(*_arguments: object, on_progress: Callable[[float], None], **_options: object) -> Iterator[Job]:
        while True:
            on_progress(0.1)

    monkeypatch.setattr(why_command, "_SEARCH_S", 0)
    monkeypatch.setattr(SyncClient, "list", search)
    advice = f"raftsched job list --namespace {served.namespace} --label celery.id=old"
    code, _, error = why(served, "old")
    assert (code, "gave up" in error, advice in error) == (3, True, True)
    served.app.backend.mark_as_done("old", 1)
    code, text, warning = why(served, "old")
    assert (code, text) == (0, "The Celery task old has the state SUCCESS.\n")
    assert ("gave up" in warning, advice in warning) == (True, True)
