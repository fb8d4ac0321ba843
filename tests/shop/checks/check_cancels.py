"""A task's cancel waits for the commit, and keeps its order among the sends of its key."""

import pytest
from asgiref.sync import async_to_sync
from django.db import transaction
from django.test import TransactionTestCase, override_settings

from raftsched.client import DirectSender, InvalidField, JobFinished
from raftsched.django import app, outbox
from raftsched.outbox.table import now_ms
from raftsched.testing import LocalCluster
from tests.shop.checks.check_signals import rolled_back

expired: list[int] = []


@app.task(key="trial", if_waiting="keep")
def expire(number: int) -> None:
    expired.append(number)


at_once = expire.using(sender=DirectSender())


class Cancels:
    databases = "__all__"

    def setUp(self):
        expired.clear()
        self.cluster = self.enterContext(LocalCluster(app))

    def runs(self):
        outbox.relay().hand_over()
        self.cluster.run_until_idle()
        assert not outbox.all_rows().exists()
        return expired

    def test_a_cancel_is_rolled_back_but_answers_at_once(self):
        sent = expire.sent(at_once.send(1).job_id)
        with rolled_back():
            assert expire.cancel(key="trial") == async_to_sync(expire.acancel)(key="trial") == (sent.job_id,)
            sent.cancel()
            async_to_sync(sent.acancel)()
        assert self.runs() == [1]
        with transaction.atomic():
            with pytest.raises(JobFinished):
                sent.cancel()
            with pytest.raises(InvalidField, match=r"^key"):
                expire.cancel(key="")

    def test_committed_cancels_and_sends_keep_their_order(self):
        other = expire.sent(at_once.using(key=None).send(0).job_id)
        with transaction.atomic():
            expire.send(1)
            expire.cancel(key="trial")
            expire.send(2)
            other.cancel()
        assert self.runs() == [2]

    def test_a_job_that_finishes_before_the_commit_is_only_logged(self):
        sent = expire.sent(at_once.send(1).job_id)
        with self.assertLogs("raftsched.client.tasks.cancels", "WARNING") as logs:
            with transaction.atomic():
                sent.cancel()
                self.cluster.run_until_idle()
            assert self.runs() == [1]
        assert f"job {sent.job_id} has finished" in logs.output[0]


class AtTheCommit(Cancels, TransactionTestCase):
    def test_a_direct_sender_ignores_the_transaction(self):
        expire.send(1)
        with rolled_back():
            at_once.cancel(key="trial")
        assert not self.runs()


@override_settings(RAFTSCHED={"OUTBOX": True})
class ThroughTheOutbox(Cancels, TransactionTestCase):
    def test_a_cancel_that_another_relay_has_claimed_goes_first_and_its_repeat_spares_the_next_job(self):
        at_once.send(1)
        with transaction.atomic():
            expire.cancel(key="trial")
        row = outbox.all_rows().get()
        outbox.all_rows().update(claim="other", first_claimed_ms=now_ms(), due_ms=outbox.due_at(now_ms() + 3_600_000))
        expire.send(2)
        assert outbox.relay().hand_over() == 2
        row.save()
        assert self.runs() == [2]
