"""The shop's tasks: raftsched tasks, and tasks of `django.tasks`."""

import os

import django
from django.db import connection, connections

from raftsched.client import PermanentError, RetryPolicy, SyncClient
from raftsched.django import app
from tests.shop.models import Order

if django.VERSION < (6, 0):
    from django_tasks import task
else:
    from django.tasks import task

ONCE = RetryPolicy(max_attempts=1)

# A worker that also relays has a second token for that.
if editors_token := os.environ.get("SHOP_EDITOR_TOKEN"):
    app.client = SyncClient(app.addresses, token=editors_token)


def _work(note: str, seconds: float) -> None:
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_sleep(%s)", [seconds])
    Order.objects.create(note=note)


@app.task(name="ship")
def ship(order: int) -> int:
    return Order.objects.filter(id=order).update(note="shipped")


@app.task
async def ship_later(order: int) -> int:
    return await Order.objects.filter(id=order).aupdate(note="shipped")


@app.task(name="work", retry=ONCE)
def work(note: str, seconds: float) -> None:
    _work(note, seconds)


@app.task(name="work-in-process", retry=ONCE, process=True, queue="heavy")
def work_in_process(note: str, seconds: float) -> None:
    _work(note, seconds)


@app.task(name="work-on-loop", retry=ONCE)
async def work_on_loop(note: str, seconds: float) -> None:
    await Order.objects.extra(where=["pg_sleep(%s) IS NULL"], params=[seconds]).filter(id=1).aexists()
    await Order.objects.acreate(note=note)


@app.task(name="query", retry=ONCE)
def query(statement: str, database: str = "default") -> None:
    with connections[database].cursor() as cursor:
        cursor.execute(statement)


@task(queue_name="mail")
def add(first, second=0):
    return first + second


@task
async def count_orders():
    return await Order.objects.acount()


@task(takes_context=True)
def succeed_at(context, attempt):
    result = context.task_result
    if context.attempt < attempt:
        raise ValueError(f"attempt {context.attempt}")
    return {"id": result.id, "status": result.status, "errors": len(result.errors), "priority": result.task.priority}


@task(retry=RetryPolicy(max_attempts=5, non_retryable_errors=("LookupError",)), run_timeout=30)
def fail(how):
    if how == "result":
        return {1, 2}
    raise {"permanent": PermanentError, "excluded": KeyError, "plain": ZeroDivisionError}[how](how)


@task(backend="dummy")
def elsewhere():
    return "here"
