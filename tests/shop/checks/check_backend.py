"""The backend fulfils the contract of `django.tasks`."""

import logging
import sys
from datetime import timedelta

import pytest
from django.conf import settings
from django.db import transaction
from django.test import TransactionTestCase, override_settings
from django.utils import timezone

from raftsched.client import (
    InvalidField,
    JobFailed,
    PermanentError,
    ResultRemoved,
    Retention,
    RetryPolicy,
    StopReason,
    current_context,
)
from raftsched.django import app, outbox
from raftsched.django.backend import RaftschedBackend
from raftsched.django.task_api import InvalidTask, TaskResultDoesNotExist, signals, task_backends
from raftsched.django.task_jobs import job_name, job_priority
from tests.shop.models import Order
from tests.shop.roles import ClusterWithRoles
from tests.shop.tasks import add, count_orders, elsewhere, fail, succeed_at

BACKEND = "raftsched.django.backend.RaftschedBackend"


class Backend(TransactionTestCase):
    def setUp(self):
        self.cluster = self.enterContext(ClusterWithRoles(app))
        self.cluster.raise_errors = False
        logging.disable()
        self.addCleanup(logging.disable, logging.NOTSET)
        self.received = []
        for signal in (signals.task_enqueued, signals.task_started, signals.task_finished):
            signal.connect(self.receive)
            self.addCleanup(signal.disconnect, self.receive)

    def receive(self, sender, task_result, **_):
        self.received.append((sender, task_result.status, task_result.attempts, sys.exc_info()[0]))

    def finished(self, result):
        self.cluster.advance(timedelta(hours=3))
        result.refresh()
        return result

    def test_a_task_runs_and_its_result_is_read_by_id(self):
        sent = add.enqueue((1,), second=[2])
        waiting = add.get_result(sent.id)
        assert (waiting.status, waiting.args, waiting.kwargs, waiting.attempts) == ("READY", [[1]], {"second": [2]}, 0)
        assert (waiting.enqueued_at, waiting.task, waiting.backend) == (sent.enqueued_at, add, "default")
        (job,) = self.cluster.jobs()
        assert (job.handler, job.queue) == ("tests.shop.tasks.add", "mail")
        result = self.finished(sent)
        assert (result.status, result.return_value, result.errors, result.attempts) == ("SUCCESSFUL", [1, 2], [], 1)
        assert result.started_at == result.last_attempted_at <= result.finished_at
        assert self.received == [
            (RaftschedBackend, "READY", 0, None),
            (RaftschedBackend, "RUNNING", 1, None),
            (RaftschedBackend, "SUCCESSFUL", 1, None),
        ]

    def test_a_text_stays_a_text(self):
        assert self.finished(add.enqueue("1", "2")).return_value == "12"

    async def test_coroutines_enqueue_run_and_read(self):
        await Order.objects.acreate()
        sent = await count_orders.aenqueue()
        await self.cluster.arun_until_idle()
        assert (await count_orders.aget_result(sent.id)).return_value == 1
        assert [status for _, status, *_ in self.received] == ["READY", "RUNNING", "SUCCESSFUL"]

    def test_a_deferred_task_waits(self):
        later = self.cluster.now + timedelta(hours=2)
        sent = add.using(run_after=later).enqueue(1)
        assert self.cluster.advance(timedelta(minutes=119)) == []
        assert add.get_result(sent.id).task.run_after == later
        assert self.finished(sent).started_at == later

    @override_settings(USE_TZ=False, TIME_ZONE="Asia/Tokyo")
    def test_naive_times_are_in_the_projects_zone(self):
        later = self.cluster.now + timedelta(hours=2)
        sent = add.using(run_after=timezone.make_naive(later)).enqueue(1)
        assert self.cluster.jobs()[0].run_at == later
        assert self.finished(sent).finished_at == timezone.make_naive(later)

    def test_higher_priorities_go_first(self):
        for priority in (0, -100, 2, 100, -1, 1):
            add.using(priority=priority).enqueue(priority)
        assert [int(ran.result) for ran in self.cluster.run_until_idle()] == [100, 2, 1, 0, -1, -100]
        mapped = [job_priority(priority) for priority in range(-100, 101)]
        assert mapped == sorted(mapped)
        assert set(mapped) == set(range(10))

    def test_a_retry_needs_only_the_role_worker(self):
        result = self.finished(succeed_at.enqueue(3))
        assert (result.status, result.attempts, len(result.errors)) == ("SUCCESSFUL", 3, 2)
        assert result.return_value["errors"] == 0
        assert [attempts for _, status, attempts, _ in self.received if status == "RUNNING"] == [1, 2, 3]

    def test_a_job_outlives_the_queue_and_the_backend_that_it_was_sent_with(self):
        old = {"BACKEND": BACKEND, "QUEUES": ["old-queue", "mail"]}
        calls = ((add, [7]), (elsewhere, []))
        for todays in ({}, {"old": settings.TASKS["dummy"]}):
            with self.settings(TASKS={**settings.TASKS, "old": old}):
                sent = [task.using(backend="old", queue_name="old-queue").enqueue(*args) for task, args in calls]
            with self.settings(TASKS={**settings.TASKS, **todays}):
                results = [task_backends["default"].get_result(one.id) for one in sent]
                assert [self.finished(result).return_value for result in results] == [7, "here"]
                assert {(result.task.queue_name, result.backend) for result in results} == {("old-queue", "default")}

    def test_the_context_has_the_attempt_and_earlier_errors(self):
        self.cluster.tasks_token = self.cluster.tokens.viewer
        sent = succeed_at.using(priority=7).enqueue(3)
        self.cluster.run_until_idle()
        sent.refresh()
        assert (sent.status, sent.attempts, sent.finished_at) == ("READY", 1, None)
        result = self.finished(sent)
        assert result.return_value == {"id": sent.id, "status": "RUNNING", "errors": 2, "priority": 7}
        assert result.attempts == 3
        assert result.started_at < result.last_attempted_at
        assert [error.exception_class for error in result.errors] == [ValueError, ValueError]
        assert "attempt 2" in result.errors[1].traceback
        assert "in succeed_at" in result.errors[1].traceback

    def test_a_task_fails_once_at_its_last_attempt(self):
        for how, attempts, kind in (
            ("plain", 5, ZeroDivisionError),
            ("permanent", 1, PermanentError),
            ("excluded", 1, KeyError),
            ("result", 1, TypeError),
        ):
            self.received.clear()
            result = self.finished(fail.enqueue(how))
            assert (result.status, result.attempts, result.errors[-1].exception_class) == ("FAILED", attempts, kind)
            assert [received[1:] for received in self.received if received[1] == "FAILED"] == [
                ("FAILED", attempts, kind)
            ]
        assert self.cluster.jobs()[0].run_timeout == timedelta(seconds=30)

    def test_options_are_the_defaults_of_tasks_and_old_attempts_still_count(self):
        retry = RetryPolicy(max_attempts=14, max_backoff=timedelta(seconds=1))
        with self.settings(TASKS={"default": {"BACKEND": BACKEND, "OPTIONS": {"retry": retry}}}):
            result = self.finished(succeed_at.enqueue(14))
        assert (result.status, result.attempts) == ("SUCCESSFUL", 14)

    def test_a_cancelled_task_has_failed_and_a_replayed_one_continues(self):
        sent = add.using(run_after=self.cluster.now + timedelta(hours=1)).enqueue(1)
        self.cluster.client.cancel(job_name(sent.id))
        result = self.finished(sent)
        assert (result.status, result.errors[0].exception_class) == ("FAILED", JobFailed)
        dead = self.finished(fail.enqueue("permanent"))
        self.cluster.client.replay([letter.execution.id for letter in self.cluster.client.dead_letters()])
        dead.refresh()
        assert dead.status == "READY"

    def test_a_broken_receiver_does_not_repeat_the_work(self):
        def broken(**_):
            raise RuntimeError

        signals.task_finished.connect(broken)
        self.addCleanup(signals.task_finished.disconnect, broken)
        result = self.finished(add.enqueue(1))
        assert (result.status, result.attempts) == ("SUCCESSFUL", 1)

    def test_a_task_that_its_worker_has_stopped_has_not_finished(self):
        def stop(**_):
            current_context().mark_stopped(StopReason.SHUTDOWN)

        signals.task_started.connect(stop)
        self.addCleanup(signals.task_started.disconnect, stop)
        add.enqueue(1)
        fail.enqueue("permanent")
        self.cluster.advance(0)
        assert {status for _, status, *_ in self.received} == {"READY", "RUNNING"}

    def test_a_task_of_another_backend_can_be_sent_here(self):
        assert self.finished(elsewhere.using(backend="default").enqueue()).return_value == "here"

    def test_a_result_is_ready_before_the_commit_and_gone_after_a_rollback(self):
        for is_outbox in (False, True):
            with self.settings(RAFTSCHED={"OUTBOX": is_outbox}):
                with transaction.atomic():
                    lost = add.enqueue(1)
                    assert add.get_result(lost.id).status == "READY"
                    transaction.set_rollback(True)
                with transaction.atomic():
                    kept = add.enqueue(2)
                assert add.get_result(kept.id).args == [2]
                assert outbox.relay().hand_over() == is_outbox
                assert self.finished(kept).return_value == 2
                with pytest.raises(TaskResultDoesNotExist):
                    lost.refresh()

    def test_a_task_outside_the_setting_queues_runs_with_a_warning(self):
        with self.settings(RAFTSCHED={"QUEUES": ["reports"]}):
            sent = add.enqueue(1)
            with pytest.warns(RuntimeWarning, match=r"tasks\.add ran in the queue .*RAFTSCHED\['QUEUES'\]"):
                assert self.finished(sent).status == "SUCCESSFUL"

    def test_a_removed_success_stays_successful(self):
        sent = add.enqueue(1)
        (job,) = self.cluster.jobs(add.module_path)
        self.cluster.client.update(job.id, retention=Retention(max_age=timedelta(seconds=1)))
        self.cluster.advance(60)
        sent.refresh()
        assert sent.status == "SUCCESSFUL"
        with pytest.raises(ResultRemoved):
            _ = sent.return_value

    def test_an_unknown_id_does_not_exist(self):
        for result_id in ("0" * 32, "", "123", 123, "\0" * 500):
            with pytest.raises(TaskResultDoesNotExist):
                task_backends["default"].get_result(result_id)

    def test_a_foreign_payload_is_a_dead_letter_at_once(self):
        self.cluster.client.create(add.module_path, payload=[1])
        (ran,) = self.cluster.advance(60)
        assert isinstance(ran.error, PermanentError)

    def test_an_argument_that_would_change_is_refused(self):
        with pytest.raises(InvalidField, match="use strings as keys"):
            add.enqueue({1: "a"}, 2)
        with pytest.raises(InvalidField, match="a bytes would arrive as a str"):
            add.enqueue(b"a", b"b")
        assert self.finished(add.enqueue((1,), (2,))).return_value == [1, 2]

    def test_wrong_calls_fail_at_once(self):
        with pytest.raises(TypeError):
            add.enqueue(object())
        with pytest.raises(InvalidTask):
            add.using(priority=101)
        with pytest.raises(InvalidTask):
            add.using(queue_name="unknown")
        with self.settings(TASKS={"default": {"BACKEND": BACKEND, "QUEUES": [], "OPTIONS": {"retry": 3}}}):
            with pytest.raises(InvalidTask, match="'Big Mail' is not a valid queue name"):
                add.using(queue_name="Big Mail")
            with transaction.atomic(), pytest.raises(InvalidField, match="retry"):
                add.enqueue(1)
        assert self.cluster.jobs() == []

    def test_checks_name_wrong_settings(self):
        assert task_backends["default"].check() == []
        wrong = RaftschedBackend("default", {"QUEUES": ["Mail"], "OPTIONS": {"retries": 1, "retry": 3}})
        with self.modify_settings(INSTALLED_APPS={"remove": ["raftsched.django"]}):
            assert [problem.id for problem in wrong.check()] == [f"raftsched.E00{number}" for number in (1, 2, 3, 4)]
