"""A handler's steps agree with its transactions, and a task of `django.tasks` agrees with its journal."""

import itertools
import logging
from functools import partial

from asgiref.sync import async_to_sync
from django.conf import settings
from django.db import transaction
from django.test import TestCase, TransactionTestCase

from raftsched.client import RetryPolicy, current_context
from raftsched.django import app
from raftsched.django.models import OutboxRow
from raftsched.django.task_api import signals
from raftsched.django.task_jobs import RaftschedTask
from raftsched.testing import LocalCluster
from tests.shop.models import Order
from tests.shop.tasks import add, ship


def write(database="default"):
    return Order.objects.using(database).create().id


def fail():
    raise ZeroDivisionError


class Steps:
    databases = "__all__"

    def setUp(self):
        logging.disable()
        self.addCleanup(logging.disable, logging.NOTSET)

    def finished(self, handler):
        name = f"steps-{len(app.handler_names)}"
        app.handler(name)(handler)
        with LocalCluster(app, raise_errors=False) as cluster:
            job = cluster.client.create(name, retry=RetryPolicy(max_attempts=3))
            cluster.advance(60)
            return cluster.client.get_execution(cluster.client.get(job.id).last_execution_id)

    def test_a_stored_handle_of_the_outbox_has_no_job(self):
        with self.settings(RAFTSCHED={"OUTBOX": True}):
            execution = self.finished(lambda ctx: ctx.step("send", ship.send, 1).signal("go"))
        assert execution.error_class.endswith("NotSentYet")

    def test_a_handler_opens_its_transactions_inside_steps(self):
        for call in (lambda ctx: ctx.step("row", write), lambda ctx: ctx.spawn([]), lambda ctx: ctx.wait(signal="a")):
            execution = self.finished(transaction.atomic(call))
            assert (execution.state, execution.attempt) == ("DEAD_LETTER", 1)
            assert "open the transaction inside a step's function" in execution.error
        execution = self.finished(lambda ctx: ctx.step("row", transaction.atomic(write)))
        assert (execution.state, Order.objects.count()) == ("SUCCEEDED", 1)


class WithCommits(Steps, TransactionTestCase):
    def test_a_flow_sends_in_a_step_or_is_refused(self):
        def in_step(send, ctx):
            ctx.step("send", lambda: bool(send(1)))
            ctx.sleep(10)

        def loosely(send, ctx):
            send(1)
            ctx.sleep(10)

        sends = ship.send, add.enqueue, async_to_sync(add.aenqueue), transaction.atomic(add.enqueue)
        for send, has_outbox in itertools.product(sends, (False, True)):
            with self.subTest(send=send, outbox=has_outbox), self.settings(RAFTSCHED={"OUTBOX": has_outbox}):
                assert self.finished(partial(in_step, send)).state == "SUCCEEDED"
                assert "outside of a step" in self.finished(partial(loosely, send)).error
                assert OutboxRow.objects.all().delete()[0] == (2 if has_outbox else 0)

    def test_a_manual_transaction_rolls_back_only_the_steps_that_have_written(self):
        runs, charges = [], []

        def handler(ctx):
            runs.append(None)
            transaction.set_autocommit(False)
            try:
                ctx.step("card", lambda: charges.append(Order.objects.count()))
                ctx.step("row", write)
                if len(runs) == 1:
                    fail()
                transaction.commit()
            finally:
                transaction.rollback()
                transaction.set_autocommit(True)

        execution = self.finished(handler)
        assert (execution.state, len(runs)) == ("SUCCEEDED", 2), execution.error
        assert (Order.objects.count(), charges) == (1, [0])


class InTheTransactionOfATest(Steps, TestCase):
    pass


attempts_seen = []


def stages(context):
    called = []
    for name in "ab":
        current_context().step(name, called.append, name)
        attempts_seen.append(context.attempt)
        if called:
            fail()


def returns_early(context):
    if context.attempt == 1:
        current_context().step("row", write)
        fail()


class DjangoTasks(TransactionTestCase):
    def finished(self, function):
        statuses = []

        def receive(task_result, **_):
            statuses.append(task_result.status)

        signals.task_finished.connect(receive)
        self.addCleanup(signals.task_finished.disconnect, receive)
        logging.disable()
        self.addCleanup(logging.disable, logging.NOTSET)
        backend = settings.TASKS["default"] | {"OPTIONS": {"retry": RetryPolicy(max_attempts=2)}}
        with (
            self.settings(TASKS={**settings.TASKS, "default": backend}),
            LocalCluster(app, raise_errors=False) as cluster,
        ):
            usual = {"priority": 0, "backend": "default", "queue_name": "default", "run_after": None}
            result = RaftschedTask(func=function, takes_context=True, **usual).enqueue()
            cluster.advance(60)
            result.refresh()
        assert statuses == [result.status]
        return result

    def test_a_failure_after_progress_is_not_the_last(self):
        result = self.finished(stages)
        assert (result.status, result.attempts, len(result.errors)) == ("SUCCESSFUL", 3, 2)
        assert attempts_seen == [1, 2, 1, 2, 2]

    def test_a_task_that_leaves_its_journal_has_failed(self):
        result = self.finished(returns_early)
        assert (result.status, result.errors[-1].exception_class.__name__) == ("FAILED", "JournalMismatch")
