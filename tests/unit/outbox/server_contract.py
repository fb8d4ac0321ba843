"""The tests that a relay must also pass on a database server, where transactions overlap.

Beside what `contract.py` needs, a TestCase adds:

* `open_transaction(*specs)`, a context manager that writes jobs on another connection, and commits them at its end;
* `after_writes(call)`, a context manager that calls a function after each UPDATE and DELETE of this thread;
* `use_isolation(level)`, which sets the isolation level of all connections;
* `execute(statement)` and `vendor`.

A test ends its open transaction only after the relay's calls have returned. A call that waits for it times out.
"""

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest

from raftsched.client import InvalidField, JobSpec, PermissionDenied
from raftsched.outbox.relay import ROUND_ROWS
from tests.unit.outbox.contract import EMPTY, RelayContract, later
from tests.waiting import until

LEVELS = ("READ UNCOMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE")
# The tests in which a relay's statements meet the locks of other transactions. MariaDB runs only these.
LOCK_TESTS = (
    "test_backlogs_of_all_sizes_are_sent_beside_open_transactions",
    "test_no_call_waits_for_an_open_transaction_or_sees_its_rows",
    "test_no_insert_waits_for_a_relay",
    "test_the_edits_of_a_key_keep_their_order_around_an_open_transaction",
    "test_relays_that_repeat_each_others_rounds_neither_fail_nor_reorder_a_key",
)


def mails(count, payload="", **settings):
    return [JobSpec("mail", payload=payload, **settings)] * count


class ServerContract(RelayContract):
    def test_backlogs_of_all_sizes_are_sent_beside_open_transactions(self):
        # MySQL chooses between the primary key and a scan by the sizes of the backlog and the table.
        for count in (1, 3, 12, 60, ROUND_ROWS + 12):
            with self.open_transaction(*mails(1)):
                self.write(*mails(count))
                with self.open_transaction(*mails(1)):
                    self.write(*mails(count))
                    assert self.relay().hand_over() == 2 * count
                    assert self.relay().backlog() == EMPTY
            assert self.relay().hand_over() == 2

    def test_no_call_waits_for_an_open_transaction_or_sees_its_rows(self):
        for level in LEVELS:
            self.use_isolation(level)
            self.write(*mails(20, queue="letters"), *mails(2, depends_on=[999]), *mails(20, key="k", delay=60))
            relay = self.relay()
            with self.open_transaction(*mails(1)):
                with self.assertLogs("raftsched", "ERROR"), pytest.raises(PermissionDenied):
                    self.relay_for_queue("default").hand_over()
                assert (relay.backlog().waiting, relay.backlog().set_aside) == (20, 2)
                first, second = relay.set_aside()
                relay.retry(first.id)
                with later(minutes=1), self.assertLogs("raftsched", "ERROR"):
                    assert relay.hand_over() == 20
                # One of these ids is that of the uncommitted row.
                for row_id in range(second.id + 20, second.id + 24):
                    for action in (relay.retry, relay.discard):
                        with pytest.raises(InvalidField, match="is set aside"):
                            action(row_id)
                relay.discard(first.id)
                relay.discard(second.id)
                assert relay.backlog() == EMPTY
            assert relay.hand_over() == 1

    def test_no_insert_waits_for_a_relay(self):
        self.use_isolation("REPEATABLE READ")
        self.write(*mails(20))
        slow, inserted = self.relay(), []

        def insert():
            with self.open_transaction(*mails(1)):
                inserted.append(1)

        with self.after_writes(insert):
            claimed = slow._claim()
        with later(minutes=1):
            assert self.relay().hand_over() == 21
        # The slow relay now looks for rows that are gone, in the gap into which new rows go.
        with self.after_writes(insert):
            slow._send(claimed)
        assert (slow.hand_over(), len(inserted), len(self.cluster.jobs())) == (1, 2, 22)

    def test_the_edits_of_a_key_keep_their_order_around_an_open_transaction(self):
        self.write_edits(*"abcdefghijkl")
        slow = self.relay()
        with self.open_transaction(JobSpec("mail", key="K", payload="other", delay=60)):
            claimed = slow._claim()
            self.write_edits(*"mnopqrstuvwx")
            assert self.relay().hand_over() == 24
            slow._send(claimed)
        assert slow.hand_over() == 1
        assert [(job.payload, job.sends) for job in self.cluster.jobs()] == [(b"x", 24), (b"other", 1)]

    def test_relays_that_repeat_each_others_rounds_neither_fail_nor_reorder_a_key(self):
        writers, edits, stop = range(4), 8, threading.Event()

        def write(writer):
            for edit in range(edits):
                with self.open_transaction(JobSpec("mail", key=f"k{writer}", payload=edit, delay=60), *mails(3)):
                    pass

        # Each look at the clock lets all claims expire.
        clock = mock.patch("raftsched.outbox.relay.now_ms", side_effect=range(1 << 41, 1 << 42, 2))
        relays = [self.relay(poll=0.001, claim=0.001) for _ in range(3)]
        with clock, self.assertNoLogs("raftsched.outbox"), ThreadPoolExecutor(7) as pool, contextlib.ExitStack() as end:
            end.callback(stop.set)
            runs = [pool.submit(relay.run, stop) for relay in relays]
            list(pool.map(write, writers))
            until(lambda: relays[0].backlog() == EMPTY, "the outbox is empty")
        assert [run.result() for run in runs] == [None] * 3
        jobs = self.cluster.jobs()
        assert [(job.payload, job.sends) for job in jobs if job.key] == [(b"7", edits)] * len(writers)
        assert len(jobs) == len(writers) * (1 + 3 * edits)

    def test_one_send_may_exceed_the_largest_statement_of_mysql(self):
        # Drivers escape this byte, which doubles its size.
        payload = b"'" * (4 << 20)
        self.write(*mails(9, payload, queue="letters"))
        with pytest.raises(PermissionDenied):
            self.relay_for_queue("default").hand_over()
        with later(minutes=1):
            assert self.relay().hand_over() == 9
        assert [self.cluster.client.get(job.id).payload == payload for job in self.cluster.jobs()] == [True] * 9

    def test_an_error_is_stored_although_its_column_lacks_a_character(self):
        if self.vendor == "mysql":
            self.execute("ALTER TABLE raftsched_outbox MODIFY error TEXT CHARACTER SET utf8mb3")
            self.addCleanup(self.execute, "ALTER TABLE raftsched_outbox MODIFY error TEXT")
        self.write(JobSpec("mail", cron="@🎉"), JobSpec("mail", cron="@täglich"))
        with self.assertLogs("raftsched", "ERROR"):
            assert self.relay().hand_over() == 0
        emoji, umlaut = self.relay().set_aside()
        assert ("@\\U0001f389" if self.vendor == "mysql" else "@🎉") in emoji.error
        assert "@täglich" in umlaut.error

    def test_a_running_relay_outlasts_the_loss_of_its_connection(self):
        with self.assertLogs("raftsched", "WARNING") as logs, self.relay(poll=0.01).running():
            until(lambda: self.drop_other_connections() or logs.records, "the relay notices")
            with self.open_transaction(*mails(1)):
                pass
            until(self.cluster.jobs, "the job arrives")
        assert not any(record.exc_info for record in logs.records)

    def drop_other_connections(self):
        if self.vendor == "postgresql":
            others = "datname = current_database() AND pid != pg_backend_pid() AND backend_type = 'client backend'"
            self.execute(f"SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE {others}")
            return
        others = "db = DATABASE() AND id != CONNECTION_ID()"
        for (other,) in self.execute(f"SELECT id FROM performance_schema.processlist WHERE {others}"):
            try:
                self.execute(f"KILL {other}")
            except Exception as error:
                # The connection may have been closing already.
                if "Unknown thread id" not in str(error):
                    raise
