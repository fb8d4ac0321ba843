"""The tests that a relay must pass with every implementation of the table. A TestCase adds `write` and `relay`."""

import contextlib
import time
from datetime import timedelta
from unittest import mock

import pytest

from raftsched.client import InvalidField, JobSpec, RetryPolicy
from raftsched.outbox import Backlog
from raftsched.outbox.relay import ROUND_ROWS
from raftsched.testing import LocalCluster

EMPTY = Backlog(0, None, 0)


class Killed(BaseException):
    pass


def later(**span):
    """Advances the relays' clock."""
    time_ms = round((time.time() + timedelta(**span).total_seconds()) * 1000)
    return mock.patch("raftsched.outbox.relay.now_ms", return_value=time_ms)


class RelayContract:
    def setUp(self):
        super().setUp()
        self.cluster = self.enterContext(LocalCluster())

    def payloads(self):
        return sorted(job.payload for job in self.cluster.jobs())

    def die_before_deleting(self):
        relay = self.relay()
        with mock.patch.object(relay._table, "delete", side_effect=Killed), contextlib.suppress(Killed):
            relay.hand_over()

    def test_a_job_arrives_intact_and_its_row_is_deleted(self):
        payload, retry = bytes(range(256)) * 1024, RetryPolicy(max_attempts=7)
        self.write(JobSpec("mail", payload=payload, delay=60, queue="slow", labels={"a": "ü"}, retry=retry))
        assert (self.relay().backlog().waiting, self.cluster.jobs()) == (1, [])
        assert self.relay().hand_over() == 1
        (job,) = self.cluster.jobs()
        assert (job.payload, job.queue, job.labels, job.retry.max_attempts) == (payload, "slow", {"a": "ü"}, 7)
        assert job.run_at == self.cluster.now + timedelta(seconds=60)
        assert self.relay().backlog() == EMPTY

    def test_rows_beyond_one_round_are_sent(self):
        self.write(*(JobSpec("mail", payload=number) for number in range(ROUND_ROWS + 1)))
        assert self.relay().hand_over() == len(set(self.payloads())) == ROUND_ROWS + 1

    def test_a_repeated_transaction_with_a_request_id_makes_no_second_job(self):
        for _ in range(2):
            self.write(JobSpec("mail", payload="a"), JobSpec("mail", payload="b"), request_id="order-1")
        assert self.relay().hand_over() == 4
        assert self.payloads() == [b"a", b"b"]

    def test_another_relay_repeats_a_dead_relays_round_after_its_claim(self):
        self.write(JobSpec("mail", payload="a", delay=60), JobSpec("mail", payload="b", name="named"))
        self.die_before_deleting()
        assert self.relay(claim=1).hand_over() == 0
        self.cluster.jump(timedelta(days=5))
        with later(days=5):
            assert self.relay().hand_over() == 2
        assert (self.payloads(), self.relay().backlog()) == ([b"a", b"b"], EMPTY)

    def test_a_job_that_was_deleted_meanwhile_does_not_come_back(self):
        self.write(JobSpec("mail", delay=60))
        self.die_before_deleting()
        self.cluster.client.delete(self.cluster.jobs()[0].id)
        with later(minutes=1):
            assert self.relay().hand_over() == 1
        assert (self.payloads(), self.relay().backlog()) == ([], EMPTY)

    def test_a_row_is_set_aside_once_the_cluster_may_have_forgotten_its_request(self):
        self.write(JobSpec("mail", payload="taken"))
        self.die_before_deleting()
        with later(days=4):
            self.die_before_deleting()
        self.write(JobSpec("mail", payload="never taken"))
        self.cluster.jump(timedelta(days=8))
        with later(days=8), self.assertLogs("raftsched", "ERROR"):
            assert self.relay().hand_over() == 1
        assert self.payloads() == [b"never taken", b"taken"]
        (row,) = self.relay().set_aside()
        assert "may have forgotten" in row.error
        self.relay().discard(row.id)
        assert self.relay().backlog() == EMPTY

    def test_rejected_rows_are_set_aside_and_block_no_others(self):
        holder = self.cluster.client.create("mail", name="taken", delay=60, payload="holder")
        refused = [JobSpec("mail", name="taken", payload="second"), JobSpec("mail", queue="No\0Queue")]
        self.write(*refused, JobSpec("mail", depends_on=[999]), JobSpec("mail", payload="fine"))
        with self.assertLogs("raftsched", "ERROR") as logs:
            assert self.relay().hand_over() == 1
        with later(hours=1):
            assert self.relay().hand_over() == 0
        rows = self.relay().set_aside()
        assert [row.error.partition(":")[0] for row in rows] == ["NameTaken", "InvalidField", "JobNotFound"]
        assert (len(logs.records), self.relay().backlog()) == (3, Backlog(0, None, 3))
        self.cluster.client.delete(holder.id)
        self.relay().retry(rows[0].id)
        assert self.relay().hand_over() == 1
        assert self.payloads() == [b"fine", b"second"]

    def test_a_slow_relay_does_not_delete_a_new_row_that_has_an_old_id(self):
        self.write(JobSpec("mail", payload="old"))
        slow = self.relay()
        claimed = slow._claim()
        with later(minutes=1):
            self.relay().hand_over()
        self.write(JobSpec("mail", payload="new"))
        slow._send(claimed)
        self.relay().hand_over()
        assert self.payloads() == [b"new", b"old"]

    def test_only_rows_that_are_set_aside_can_be_retried_or_discarded(self):
        self.write(JobSpec("mail"))
        relay = self.relay()
        (row,) = relay._claim()
        for action in (relay.retry, relay.discard):
            with pytest.raises(InvalidField, match=f"no row {row.id} of the outbox is set aside"):
                action(row.id)

    def test_wrong_input_fails_at_once(self):
        for field, attempt in (
            ("payload", lambda: self.write(JobSpec("mail", payload=bytes(256 * 1024 + 1)))),
            ("handler", lambda: self.write(JobSpec("m" * 201))),
            ("job", lambda: self.write("mail")),
            ("request_id", lambda: self.write(JobSpec("mail"), JobSpec("mail"), request_id="r" * 199)),
            ("poll", lambda: self.relay(poll=0)),
        ):
            with pytest.raises(InvalidField, match=f"^{field}: "):
                attempt()
        assert self.relay().backlog() == EMPTY
