"""The tests that a relay must pass with every implementation of the table.

A TestCase adds `app`, `write`, `change` and `relay`. Roles are enforced, and `relay` uses the client of `app`,
which is an editor. The outbox's clock is frozen.
"""

import contextlib
import itertools
import re
import uuid
from datetime import timedelta
from unittest import mock

import pytest

from raftsched.api.named_schedules.service import NamedSchedules
from raftsched.client import (
    Calendar,
    InvalidField,
    JitterMode,
    JobSpec,
    NodeTooOld,
    PermissionDenied,
    RetryPolicy,
    Role,
    SyncClient,
    Worker,
)
from raftsched.model import errors as node_errors
from raftsched.outbox import Backlog, table
from raftsched.outbox.relay import ROUND_ROWS
from tests.shop.roles import ClusterWithRoles
from tests.waiting import until

EMPTY = Backlog(0, None, 0)


def _digest(user: int) -> None: ...


DIGEST = Worker().task(name="digest")(_digest)


class Killed(BaseException):
    pass


def later(**span):
    """Advances the relays' clock."""
    time_ms = table.now_ms() + timedelta(**span) // timedelta(milliseconds=1)
    return mock.patch("raftsched.outbox.relay.now_ms", return_value=time_ms)


class RelayContract:
    def setUp(self):
        super().setUp()
        self.cluster = self.enterContext(ClusterWithRoles(self.app))
        self.enterContext(mock.patch.object(table, "now_ms", return_value=round(self.cluster.now.timestamp() * 1000)))
        self.enterContext(later())

    def relay_for_queue(self, queue):
        name = uuid.uuid4().hex
        token = self.cluster.client.create_token(name, Role.EDITOR, namespace="default", queues=[queue]).token
        with mock.patch.object(self.app, "token", token):
            return self.relay(poll=0.01)

    @contextlib.contextmanager
    def after(self, seconds):
        """Advances the clocks of the cluster and the relays."""
        self.cluster.jump(seconds)
        with later(milliseconds=round(self.cluster.now.timestamp() * 1000) - table.now_ms()):
            yield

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

    def test_another_job_with_the_request_id_of_a_deleted_job_is_set_aside(self):
        self.write(JobSpec("mail", payload="first", delay=60), request_id="order-1")
        self.relay().hand_over()
        self.cluster.client.delete(self.cluster.jobs()[0].id)
        for waited_s in (0, 5):
            self.write(JobSpec("mail", payload="second", delay=60), request_id="order-1")
            with self.after(waited_s), self.assertLogs("raftsched", "ERROR"):
                assert self.relay().hand_over() == 0
        assert ["IdempotencyConflict" in row.error for row in self.relay().set_aside()] == [True, True]

    def test_an_interval_that_is_repeated_after_another_wait_is_the_same_job(self):
        for _ in range(2):
            self.write(JobSpec("mail", every=60), request_id="order-1")
            with self.after(5):
                assert self.relay().hand_over() == 1
        assert (len(self.cluster.jobs()), self.relay().backlog()) == (1, EMPTY)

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
        refused = [JobSpec("mail", name="taken", payload="second"), JobSpec("mail", cron="no\0cron")]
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

    def test_an_error_keeps_its_characters_and_a_long_one_is_cut(self):
        self.write(JobSpec("mail", cron="@größer-日本-🎉"), request_id="Bestellung-ü-🎉")
        with self.assertLogs("raftsched", "ERROR"):
            self.relay().hand_over()
        self.write(JobSpec("mail"))
        refusal = InvalidField(f"begins {'🎉' * 20_000} ends", field="job")
        with mock.patch("raftsched.outbox.relay.create_each", return_value=[refusal]), self.assertLogs("raftsched"):
            self.relay().hand_over()
        short, long = self.relay().set_aside()
        assert (short.request_id, "@größer-日本-🎉" in short.error) == ("Bestellung-ü-🎉", True)
        assert re.fullmatch(r"InvalidField: job: begins 🎉{1,2000} \.\.\. 🎉{1,2000} ends", long.error)

    def test_request_ids_and_handlers_that_differ_only_in_case_or_accents_stay_apart(self):
        for handler, request_id in (("mail", "order-a"), ("Mail", "Order-A"), ("MAIL", "order-ä")):
            self.write(JobSpec(handler, key="k", payload=request_id, delay=60), request_id=request_id)
            self.relay()._claim()
        self.write(JobSpec("mail", key="k", payload="last", delay=60))
        assert (self.relay().hand_over(), self.relay().backlog().waiting) == (2, 2)
        with later(minutes=1):
            assert self.relay().hand_over() == 2
        assert self.payloads() == [b"Order-A", b"last", "order-ä".encode()]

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

    def test_rows_that_the_token_does_not_allow_block_no_others(self):
        self.enterContext(mock.patch("raftsched.outbox.relay.ROUND_ROWS", 2))
        self.write(*[JobSpec("mail", queue="letters", payload="denied")] * 5, JobSpec("mail", payload="first"))
        relay = self.relay_for_queue("default")
        with pytest.raises(PermissionDenied):
            relay.hand_over()
        assert self.payloads() == [b"first"]
        self.write(JobSpec("mail", payload="second"))
        # All denied rows are due again. The new row is claimed nevertheless, and the denied rows take turns.
        with later(minutes=1):
            claimed = relay._claim()
            assert [row.error is None for row in claimed] == [False, True]
            assert relay._send(claimed).registered == 1
        with later(minutes=2):
            assert claimed[0].id not in [row.id for _ in range(2) for row in relay._claim()]
        with later(minutes=3):
            assert self.relay_for_queue("letters").hand_over() == 5
        assert relay.backlog() == EMPTY

    def test_hand_over_ends_although_denied_rows_are_due_again(self):
        self.write(JobSpec("mail", queue="letters"))
        relay, minutes = self.relay_for_queue("default"), itertools.count(table.now_ms(), 60_000)
        with mock.patch("raftsched.outbox.relay.now_ms", side_effect=minutes), pytest.raises(PermissionDenied):
            relay.hand_over()

    def test_a_running_relay_reports_denied_rows(self):
        self.write(JobSpec("mail", queue="letters"), JobSpec("mail", payload="allowed"))
        with self.assertLogs("raftsched", "WARNING") as logs, self.relay_for_queue("default").running():
            until(lambda: logs.records, "the relay warns")
        assert "rows stay in the outbox" in logs.output[0]
        assert self.payloads() == [b"allowed"]

    def test_the_wait_in_the_table_counts_towards_delays_and_deadlines(self):
        began, second = self.cluster.now, timedelta(seconds=1)
        self.write(
            JobSpec("mail", name="delayed", delay=100, start_deadline=5),
            JobSpec("mail", name="overdue", delay=10, start_deadline=50),
            JobSpec("mail", name="urgent", start_deadline=50, jitter=30, jitter_mode=JitterMode.AROUND),
            JobSpec("mail", name="past", run_at=began - timedelta(days=1), start_deadline=50),
            JobSpec("mail", name="at", run_at=began + 30 * second, start_deadline=50),
            JobSpec("mail", name="cron", cron="* * * * *", start=100, end=1000, start_deadline=5),
            JobSpec("mail", name="every", every=30),
            JobSpec("mail", name="expired", start_deadline=40),
            JobSpec("mail", name="expired-later", delay=30, start_deadline=5),
            JobSpec("mail", name="ended", every=10, end=35),
        )
        with self.after(40), self.assertLogs("raftsched", "WARNING") as logs:
            assert self.relay().hand_over() == 7
        assert ["past its deadline" in line for line in logs.output] == [True] * 3
        jobs = {job.name: job for job in self.cluster.jobs()}
        cron, every = jobs.pop("cron"), jobs.pop("every")
        assert (cron.start - began, cron.end - began, cron.start_deadline) == (100 * second, 1000 * second, 5 * second)
        assert every.next_run_time == began + 60 * second
        latest_starts = {name: (job.run_at + job.start_deadline - began).seconds for name, job in jobs.items()}
        assert latest_starts == {"delayed": 105, "overdue": 60, "urgent": 50, "past": 50, "at": 80}
        assert (jobs["delayed"].run_at, self.relay().backlog()) == (began + 100 * second, EMPTY)

    def test_an_outage_that_ends_during_a_round_counts_too(self):
        self.write(JobSpec("mail", start_deadline=5))
        relay, who_am_i = self.relay(), SyncClient.who_am_i

        def respond_late(client, **options):
            self.enterContext(later(seconds=6))
            return who_am_i(client, **options)

        with mock.patch.object(SyncClient, "who_am_i", respond_late), self.assertLogs("raftsched", "WARNING"):
            assert relay.hand_over() == 0

    def test_a_running_relay_counts_from_the_commit_of_a_long_transaction(self):
        relay = self.relay()
        with self.after(60):
            assert relay.hand_over() == 0
            # The outbox's clock is frozen, so this row looks as if its transaction had been open for a minute.
            self.write(JobSpec("mail", delay=30, start_deadline=5))
            assert relay.hand_over() == 1
        assert self.cluster.jobs()[0].run_at == self.cluster.now + timedelta(seconds=30)

    def test_a_repeat_after_another_wait_makes_no_second_job(self):
        specs = [
            JobSpec("mail", delay=600),
            JobSpec("mail", start_deadline=600, jitter=20),
            JobSpec("mail", cron="0 * * * *", start=600, end=9000),
            JobSpec("mail", every=600, end=9000),
        ]
        self.write(*specs, request_id="order-1")
        with self.after(3):
            self.die_before_deleting()
        self.write(*specs, request_id="order-1")
        self.write(JobSpec("mail", delay=600, payload="another job"), request_id="order-1#0")
        with self.after(100), self.assertLogs("raftsched", "ERROR"):
            assert self.relay().hand_over() == 8
        assert len(self.cluster.jobs()) == 4
        assert ["payload" in row.error for row in self.relay().set_aside()] == [True]

    def test_a_delayed_task_that_the_next_release_repeats_makes_no_second_job(self):
        def remind() -> None: ...

        for run_timeout in (10, 20):
            task = Worker().task(name="remind", run_timeout=run_timeout)(remind)
            self.write(task.using(delay=600).prepare().spec, request_id="order-1")
            with self.after(5):
                assert self.relay().hand_over() == 1
        assert (len(self.cluster.jobs()), self.relay().backlog()) == (1, EMPTY)

    def test_a_retried_row_keeps_its_time(self):
        began, relay = self.cluster.now, self.relay()
        holder = self.cluster.client.create("mail", name="taken", delay=600)
        self.write(JobSpec("mail", name="taken", delay=100))
        with self.assertLogs("raftsched", "ERROR"):
            relay.hand_over()
        self.cluster.client.delete(holder.id)
        with self.after(40):
            relay.hand_over()
            relay.retry(relay.set_aside()[0].id)
            assert relay.hand_over() == 1
        assert self.cluster.jobs()[0].run_at == began + timedelta(seconds=100)

    def write_edits(self, *payloads, **settings):
        self.write(*(JobSpec("mail", key="k", payload=payload, delay=60, **settings) for payload in payloads))

    def test_a_row_does_not_overtake_the_rows_of_its_key_that_a_slow_relay_has_claimed(self):
        self.write(JobSpec("mail", key="other", payload="other"))
        self.write_edits("a", "b")
        slow = self.relay()
        claimed = slow._claim()
        self.write_edits("c")
        with mock.patch("raftsched.outbox.relay.ROUND_ROWS", 2):
            assert self.relay().hand_over() == 3
        with self.after(5):
            assert slow._send(claimed) == (3, None)
        assert [(job.payload, job.sends) for job in self.cluster.jobs()] == [(b"c", 3), (b"other", 1)]

    def test_the_last_of_many_edits_wins(self):
        self.write_edits(*"abcdefgh")
        assert self.relay().hand_over() == 8
        assert [(job.payload, job.sends) for job in self.cluster.jobs()] == [(b"h", 8)]

    def test_a_repeated_round_does_not_change_the_job_of_a_key(self):
        self.write_edits("a")
        self.die_before_deleting()
        newer = self.cluster.client.create("mail", key="k", payload="b", delay=60)
        with self.after(30):
            assert self.relay().hand_over() == 1
        assert [(job.payload, job.run_at, job.sends) for job in self.cluster.jobs()] == [(b"b", newer.run_at, 2)]

    def test_a_row_whose_key_another_tenant_has_is_set_aside_and_blocks_no_others(self):
        self.write(*(JobSpec("mail", key="k", payload=text, tenant=text[0], delay=60) for text in ("a1", "b1", "a2")))
        with self.assertLogs("raftsched", "ERROR"):
            assert self.relay().hand_over() == 2
        assert self.payloads() == [b"a2"]
        assert ["JobKeyTaken" in row.error for row in self.relay().set_aside()] == [True]

    def test_a_denied_row_blocks_the_later_rows_of_its_key(self):
        self.write_edits("a", queue="letters")
        relay = self.relay_for_queue("default")
        for payload in "bc":
            self.write_edits(payload)
            with pytest.raises(PermissionDenied):
                relay.hand_over()
        assert self.payloads() == []
        self.write_edits("d")
        assert (self.relay().hand_over(), self.payloads(), relay.backlog()) == (4, [b"d"], EMPTY)

    def digest(self, user=None, name="ada", using=None, **timing):
        """Returns the change that gives a schedule this argument, or without one removes it."""
        task = DIGEST.using(**using or {})
        if user is None:
            return task.prepare_unschedule(name)
        return task.recurring(name, **timing or {"every": 3600}).prepare(user)

    def schedules(self):
        return {job.name: DIGEST.arguments(job.payload)["user"] for job in self.cluster.jobs() if job.next_run_time}

    def test_the_last_change_of_each_schedule_wins(self):
        self.change(self.digest(1), self.digest(2, "bob"), self.digest())
        self.write(JobSpec("mail", key="digest@ada"))
        self.change(self.digest(3), self.digest(4), self.digest(name="bob"))
        assert self.relay().hand_over() == 7
        assert self.schedules() == {"digest@ada": 4}

    def test_a_removal_by_prefix_keeps_its_place_among_the_changes_below_it(self):
        self.change(
            self.digest(1, "7/a/x"), self.digest(2, "70/a"), self.digest(3, "7/b", cron="@daily", calendars=["x"])
        )
        slow = self.relay()
        claimed = slow._claim()
        self.change(DIGEST.prepare_unschedule_all("7/"), self.digest(4, "7/c"), DIGEST.prepare_pause("70/a"))
        self.change(self.digest(5, "7/d/x"), DIGEST.prepare_unschedule_all("7/d/"))
        with self.assertLogs("raftsched", "WARNING"):
            assert self.relay().hand_over() == 7
            slow._send(claimed)
        assert (self.schedules(), slow.backlog()) == ({"digest@7/c": 4}, EMPTY)

    def test_a_retried_change_does_not_undo_a_later_one(self):
        self.change(self.digest(1, cron="@daily", calendars=["holidays"]))
        with self.assertLogs("raftsched", "ERROR"):
            self.relay().hand_over()
        self.cluster.client.put_calendar(Calendar("holidays"))
        self.relay().retry(self.relay().set_aside()[0].id)
        self.change(self.digest(2))
        with mock.patch("raftsched.outbox.relay.ROUND_ROWS", 1):
            assert (self.relay().hand_over(), self.schedules()) == (2, {"digest@ada": 2})

    def test_a_slow_relay_does_not_undo_a_later_change_even_if_its_own_had_no_effect(self):
        for first, second, wanted in ((None, 1, {"digest@ada": 1}), (1, None, {}), (2, 3, {"digest@ada": 3})):
            self.change(self.digest(first))
            slow = self.relay()
            claimed = slow._claim()
            self.change(self.digest(second))
            assert self.relay().hand_over() == 2
            assert slow._send(claimed) == (1, None)
            assert (self.schedules(), slow.backlog()) == (wanted, EMPTY)

    def test_the_changes_of_a_dead_relay_are_repeated_even_after_its_memory(self):
        self.change(self.digest(1), self.digest(), self.digest(2))
        self.die_before_deleting()
        with self.after(8 * 86_400):
            assert self.relay().hand_over() == 3
        assert (self.schedules(), len(self.cluster.jobs())) == ({"digest@ada": 2}, 2)

    def test_a_refused_change_stays_until_a_later_one_replaces_it(self):
        refused = {"cron": "@daily", "calendars": ["missing"]}
        self.change(self.digest(1, **refused), self.digest(2), self.digest(3, **refused), self.digest(4, "bob"))
        with self.assertLogs("raftsched", "ERROR"):
            assert self.relay().hand_over() == 2
        (row,) = self.relay().set_aside()
        self.relay().retry(row.id)
        with self.assertLogs("raftsched", "ERROR"):
            assert self.relay().hand_over() == 0
        assert self.schedules() == {"digest@ada": 2, "digest@bob": 4}
        self.change(self.digest())
        with self.assertLogs("raftsched", "WARNING"):
            assert self.relay().hand_over() == 1
        assert (self.schedules(), self.relay().backlog()) == ({"digest@bob": 4}, EMPTY)

    def test_a_denied_change_blocks_only_its_own_schedule(self):
        self.change(self.digest(1, using={"queue": "letters"}), self.digest(), self.digest(2, "bob"))
        with pytest.raises(PermissionDenied):
            self.relay_for_queue("default").hand_over()
        self.change(self.digest(3))
        assert (self.relay().hand_over(), self.schedules()) == (3, {"digest@ada": 3, "digest@bob": 2})

    def test_changes_wait_while_the_nodes_are_too_old(self):
        self.change(self.digest(1, every=60, paused=False), self.digest(2))
        self.write(JobSpec("mail"))
        too_old = node_errors.NodeTooOld("needs a later release on every node", field="changes")
        with mock.patch.object(NamedSchedules, "change", side_effect=too_old), pytest.raises(NodeTooOld):
            self.relay().hand_over()
        with later(minutes=1):
            assert (self.relay().hand_over(), self.schedules()) == (2, {"digest@ada": 2})

    def test_a_wrong_schedule_fails_at_once(self):
        for field, wrong in (
            ("cron", {"cron": "61 * * * *"}),
            ("time_zone", {"cron": "H 8 * * *", "time_zone": "Mars"}),
            ("every", {"every": 0.5}),
            ("cron", {"cron": "0 0 30 2 *"}),
            ("exclude", {"cron": "@daily", "exclude": ["* * * * *"]}),
            ("jitter", {"every": 60, "jitter": 31, "jitter_mode": JitterMode.AROUND}),
            ("max_runs", {"run_at": self.cluster.now, "max_runs": 2}),
            ("name", {"name": "a" * 200}),
        ):
            with pytest.raises(InvalidField, match=f"^{field}: "):
                self.change(self.digest(1, **wrong))
        assert self.relay().backlog() == EMPTY

    def test_wrong_input_fails_at_once(self):
        for field, attempt in (
            ("payload", lambda: self.write(JobSpec("mail", payload=bytes(4 * 1024 * 1024 + 1)))),
            ("handler", lambda: self.write(JobSpec("m" * 201))),
            ("handler", lambda: self.write(JobSpec("send mail"))),
            ("queue", lambda: self.write(JobSpec("mail", queue="Mail"))),
            ("namespace", lambda: self.write(JobSpec("mail", namespace="Shop"))),
            ("name", lambda: self.write(JobSpec("mail", name="two\nlines"))),
            ("labels", lambda: self.write(JobSpec("mail", labels={"Key": "value"}))),
            ("labels", lambda: self.write(JobSpec("mail", labels={str(key): "" for key in range(33)}))),
            ("key", lambda: self.write(JobSpec("mail", key="k" * 201))),
            ("max_delay", lambda: self.write(JobSpec("mail", key="k", delay=60, max_delay=5))),
            ("priority", lambda: self.write(JobSpec("mail", priority=10))),
            ("start_deadline", lambda: self.write(JobSpec("mail", start_deadline=0.5))),
            ("request_id", lambda: self.write(JobSpec("mail"), request_id="a\0")),
            ("job", lambda: self.write("mail")),
            ("request_id", lambda: self.write(JobSpec("mail"), JobSpec("mail"), request_id="r" * 199)),
            ("poll", lambda: self.relay(poll=0)),
        ):
            with pytest.raises(InvalidField, match=f"^{field}: "):
                attempt()
        assert self.relay().backlog() == EMPTY
