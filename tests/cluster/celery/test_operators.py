"""An operator's tools work on Celery's tasks as on any job. The tests share one worker."""

import json
from datetime import UTC, datetime, timedelta

from celery import states

from raftsched.client import AlertKind, BulkKind, ExecutionState, ExplainReason, JobState, LimitScope
from tests.cluster.celery.shop import Shop
from tests.cluster.celery.tasks import CardDeclined
from tests.cluster.rest import call
from tests.waiting import until


def test_a_task_is_a_job_with_its_name_and_its_id(served: Shop) -> None:
    result = served.send("add", 4_711, 1, priority=7, queue="Build:Large")
    assert served.get(result) == 4_712
    served.wait_state(result.id, JobState.SUCCEEDED)
    (job,) = served.client.list(text=result.id, payload_previews=True)
    assert (job.handler, job.priority) == ("shop.add", 7)
    assert job.queue.startswith(f"{served.namespace}.build_large-")
    assert [one.id for one in served.client.list(arguments={"0": 4_711, "1": 1})] == [job.id]
    assert result.id in job.payload_preview
    assert "(4711, 1)" in job.payload_preview


def test_the_dashboard_shows_the_arguments_of_a_pickled_task(served: Shop) -> None:
    result = served.send("add", 815, 1, serializer="pickle")
    (job,) = served.jobs(result.id)
    assert json.loads(served.client.get(job.id).payload)["headers"]["argsrepr"] == "(815, 1)"
    shown = call(served.cluster.http_url(1), f"GET /api/jobs/{job.id}")
    assert shown["payload"]["headers"]["id"] == result.id


def test_a_failure_is_a_dead_letter_with_its_own_class_and_can_be_replayed(served: Shop) -> None:
    result = served.send("charge", "ada")
    assert isinstance(served.get(result), CardDeclined)
    served.wait_state(result.id, JobState.DEAD_LETTER)
    (execution,) = served.client.find_executions(text=result.id, error_class="CardDeclined")
    assert execution.error.startswith("tests.cluster.celery.tasks.CardDeclined: the card of ada has expired\n")
    assert "in charge" in execution.error
    message = json.loads(served.client.get(execution.job_id).payload)
    message["body"][0] = ["ada's other card"]
    served.release("ada's other card")
    served.client.update(execution.job_id, payload=message)
    served.client.replay([execution.id])
    until(lambda: served.app.AsyncResult(result.id).state == states.SUCCESS)
    assert (served.starts["ada"], served.starts["ada's other card"]) == (1, 1)


def test_an_operators_cancel_stops_a_running_task(served: Shop) -> None:
    result = served.send("hold", "unwanted")
    served.wait_started("unwanted")
    (execution,) = served.client.find_executions(text=result.id, linearizable=True)
    served.client.cancel_execution(execution.id)
    until(lambda: served.client.get_execution(execution.id).state is ExecutionState.CANCELLED)
    assert result.state == states.REVOKED


def wait_reason(shop: Shop, task_id: str, reason: ExplainReason) -> None:
    (job,) = shop.jobs(task_id)
    until(lambda: shop.client.explain(job.id).reason is reason, f"`why` says {reason}")


def test_a_pause_and_a_limit_keep_tasks_back_and_why_says_so(served: Shop) -> None:
    queue = f"{served.namespace}.celery"
    served.client.pause_queue(queue)
    served.client.put_limit(LimitScope.QUEUE, queue, concurrency=1)
    first, second = served.send("hold", "first"), served.send("hold", "second")
    wait_reason(served, second.id, ExplainReason.QUEUE_PAUSED)
    assert (served.starts["first"], served.starts["second"]) == (0, 0)
    served.client.resume_queue(queue)
    served.wait_started("first")
    wait_reason(served, second.id, ExplainReason.LIMIT_FULL)
    served.client.delete_limit(LimitScope.QUEUE, queue)
    served.wait_started("second")
    served.release("first", "second")
    assert [served.get(first), served.get(second)] == ["first", "second"]


def test_an_alert_and_why_name_the_tasks_own_error(served: Shop) -> None:
    served.client.put_alert_rule("charges", AlertKind.DEAD_LETTER, handler="shop.charge")
    result = served.send("charge", "fay")
    served.wait_state(result.id, JobState.DEAD_LETTER)
    (job,) = served.jobs(result.id)
    (alert,) = until(lambda: list(served.client.alerts(job=job.id)), "the rule raises an alert")
    assert "CardDeclined: the card of fay has expired" in alert.error
    assert served.client.explain(job.id).error_class == "tests.cluster.celery.tasks.CardDeclined"


def test_every_way_to_replay_runs_a_task_once_more_unless_it_is_revoked(served: Shop) -> None:
    """These tasks lack `acks_late`, so the record of their first start must not count for the replay."""
    results = {name: served.send("charge", f"replay-{name}") for name in ("rest", "bulk", "revoked")}
    for name, result in results.items():
        served.wait_state(result.id, JobState.DEAD_LETTER)
        served.release(f"replay-{name}")
    results["revoked"].revoke()
    (dead,) = served.client.find_executions(text=results["rest"].id)
    call(served.cluster.http_url(1), "POST /api/dead-letter:replay", {"execution_ids": [dead.id]})
    action = served.client.create_bulk_action(BulkKind.REPLAY_DEAD_LETTERS, payload_contains="replay-")
    assert served.client.wait_bulk_action(action.id).changed == 2
    served.wait_idle()
    assert [served.starts[f"replay-{name}"] for name in results] == [2, 2, 1]
    assert [served.jobs(one.id)[0].state for one in results.values()] == [*[JobState.SUCCEEDED] * 2, JobState.CANCELLED]


def test_a_countdown_can_be_cut_short_and_retention_removes_the_job(served: Shop) -> None:
    result = served.send("note", "impatient", countdown=86_400)
    (job,) = served.jobs(result.id)
    served.client.update(job.id, retention={"max_age": timedelta(seconds=1)})
    served.client.reschedule(job.id, datetime.now(UTC))
    assert served.get(result) == "impatient"
    until(lambda: not served.jobs(result.id), "retention has removed the job")
    assert served.starts["impatient"] == 1
