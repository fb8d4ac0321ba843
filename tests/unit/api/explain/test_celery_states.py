"""Explain reports the state that the Celery result backend has stored for a task."""

import json
import zlib
from typing import Any

import pytest
from kombu.serialization import dumps

from raftsched.api.access.required_roles import allows, rule_of
from raftsched.celery.results.store import inline, name_of
from raftsched.client import JobNotFound
from raftsched.client.types.key_values import KeyWrite
from raftsched.v1.access_pb2 import Grant, Role
from tests.unit.api.explain.support import checked, why
from tests.unit.api.harness import Harness

DECLINED = {"exc_type": "CardDeclined", "exc_message": ["expired", 402], "exc_module": "shop"}


async def store(harness: Harness, task_id: str, value: bytes | str) -> None:
    await harness.client.write_keys([KeyWrite.put(name_of(f"celery-task-meta-{task_id}"), inline(value), keep=600)])


def meta(state: str, result: Any = None) -> str:
    return json.dumps({"status": state, "result": result, "args": ["secret"]})


async def test_a_state_outlasts_its_jobs_and_shows_neither_result_nor_arguments(harness: Harness) -> None:
    for task_id, state, result, reason, words in (
        ("a", "SUCCESS", "secret", "SUCCEEDED", "SUCCESS"),
        ("größe 1/2", "FAILURE", DECLINED, "FAILED", "FAILURE: CardDeclined: expired, 402"),
        ("x" * 200, "RETRY", {"exc_type": "E", "exc_message": "\ud800"}, "BACKOFF", "RETRY: E: \\ud800"),
        ("42", "REVOKED", {"exc_type": "Revoked", "exc_message": []}, "CANCELLED", "REVOKED: Revoked"),
        ("c", "RETRY", None, "BACKOFF", "RETRY"),
        ("b", "PROGRESS", {"exc_type": "secret", "exc_message": ""}, "RUNNING", "PROGRESS"),
    ):
        await store(harness, task_id, meta(state, result))
        found = await why(harness, task_id, reason)
        assert (found.summary, found.job_id) == (f"The Celery task {task_id} has the state {words}.", None)
        assert "secret" not in repr(found)
    for other in ({"namespace": "other"}, {"when": "today"}):
        with pytest.raises(JobNotFound):
            await harness.client.explain("a", **other)


async def test_other_serializers_give_the_state_without_being_decoded(harness: Harness) -> None:
    failure = {"status": "FAILURE", "result": "\nstatus: SUCCESS", "args": ["status", "SUCCESS"]}
    msgpack = b"\x82\xa6status\xa7FAILURE\xa6result\xc0"
    for encoded in (dumps(failure, "pickle")[2], dumps(failure, "yaml")[2], msgpack):
        await store(harness, "t", encoded)
        await why(harness, "t", "FAILED", "FAILURE, with an error that only its application can decode")
    for value in (zlib.compress(meta("SUCCESS").encode()), b"", b"[" * 100_000, b'{"status": 1}', b"[]"):
        await store(harness, "odd", value)
        await why(harness, "odd", "NO_RECORD", "only its application can decode")


async def test_a_job_and_its_execution_name_the_state_of_their_task(harness: Harness) -> None:
    client = harness.client
    job = await client.create("charge", labels={"celery.id": "t"})
    foreign = await client.create("charge", labels={"celery.id": "t"}, namespace="other", delay=600)
    harness.core.fire()
    (execution,) = harness.core.lease(harness.core.open_session()).executions
    await why(harness, job.id, "RUNNING")
    await store(harness, "t", meta("RETRY", DECLINED))
    assert (await why(harness, job.id, "RUNNING BACKOFF")).also[0].error == "CardDeclined: expired, 402"
    checked(await client.explain_execution(execution), "RUNNING BACKOFF")
    assert "Celery" not in repr(await client.explain(foreign.id))


async def test_a_jobs_name_comes_before_a_tasks_id(harness: Harness) -> None:
    job = await harness.client.create("report", name="a b", delay=600)
    await store(harness, "a b", meta("SUCCESS"))
    found = await why(harness, "a b", "NOT_DUE NO_WORKER SUCCEEDED")
    assert found.job_id == job.id
    assert found.also[-1].command == "raftsched job list --namespace default --label 'celery.id=a b'"


def test_whoever_may_explain_may_read_keys() -> None:
    explain, read = rule_of("/raftsched.v1.ExplainService/Explain"), rule_of("/raftsched.v1.DedupService/GetKeys")
    grants = [Grant(role=role, namespace=namespace) for role in Role.values() if role for namespace in ("", "shop")]
    assert [grant for grant in grants if allows(grant, explain) and not allows(grant, read)] == []
