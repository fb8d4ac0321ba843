"""The tests of signals and cancels in SQLAlchemy's outbox that hold on every database. Test modules subclass them."""

import contextlib
from functools import partial
from unittest import mock

import pytest
from sqlalchemy.orm import Session

from raftsched.client import (
    App,
    InvalidField,
    JobState,
    PermanentError,
    PermissionDenied,
    Role,
    SyncClient,
    current_context,
)
from raftsched.outbox import Backlog
from raftsched.outbox.relay import ROUND_ROWS
from raftsched.outbox.table import now_ms
from raftsched.testing import LocalCluster
from tests.shop.roles import ClusterWithRoles
from tests.unit.outbox.contract import Killed, later
from tests.unit.outbox.sqlalchemy_cases import WithDatabase, count_rows, outbox

app = App()
answers: list[tuple[int, str]] = []
NAMED, KEYED = {"job": "order"}, {"key": "order"}


@app.task
def checkout(order: int) -> None:
    answers.append((order, current_context().wait_any("approved", "declined")[0]))


@app.task
def inbox(count: int) -> None:
    answers.append((count, current_context().wait(signal="mail")))
    current_context().continue_as_new(inbox.prepare(count + 1))


@app.task
def cart(count: int) -> None:
    name, value = current_context().wait_any("item", "close")
    answers.append((count, value))
    if value == "ask":
        current_context().wait(signal="answer")
    if name == "item":
        current_context().continue_as_new(cart.prepare(count + 1))


@app.task
def parcel(number: int) -> None:
    current_context().wait(signal="packed")
    answers.append((number, current_context().wait(signal="verdict")))
    current_context().wait(signal="shipped")


@app.task
def poller() -> None:
    current_context().wait(signal="go")
    current_context().sleep(60)
    current_context().wait(signal="stop", timeout=0)
    answers.append((0, "stopped"))


@app.task
def fragile() -> None:
    if (0, "broken") in answers:
        raise PermanentError("bad deploy")
    answers.append((0, current_context().wait(signal="ok")))


def order(number, address, **settings):
    return checkout.using(job_name=address.get("job"), key=address.get("key"), **settings).prepare(number)


class RoleCases(WithDatabase):
    def test_a_signal_and_a_cancel_wait_for_an_order_that_the_relay_may_not_send(self):
        cluster = self.enterContext(ClusterWithRoles(app))
        token = cluster.client.create_token("fast", Role.EDITOR, namespace="default", queues=["fast"]).token
        for address in (NAMED, KEYED):
            signal, cancel = checkout.prepare_signal("approved", **address), checkout.prepare_cancel(**address)
            self.write(order(1, address, delay=60), signal, cancel)
        with SyncClient(token=token) as client, pytest.raises(PermissionDenied):
            outbox.relay(self.engine, client).hand_over()
        with SyncClient(token=cluster.tokens.editor) as client, later(minutes=1):
            assert outbox.relay(self.engine, client).hand_over() == 6
        assert [job.state for job in cluster.jobs()] == [JobState.CANCELLED] * 2

    def test_a_relay_of_one_queue_may_cancel_a_key_without_a_job(self):
        cluster = self.enterContext(ClusterWithRoles(app))
        for role in (Role.APPLICATION, Role.EDITOR):
            token = cluster.client.create_token(
                f"{role.name.lower()}-2", role, namespace="default", queues=["default"]
            ).token
            self.write(order(1, KEYED, delay=60), *[checkout.prepare_cancel(**KEYED)] * 2)
            with SyncClient(token=token) as client:
                assert outbox.relay(self.engine, client).hand_over() == 3

    def test_a_relay_of_one_queue_and_namespace_may_repeat_a_request_id(self):
        cluster = self.enterContext(ClusterWithRoles(app))
        token = cluster.client.create_token("shop", Role.EDITOR, namespace="shop", queues=["default"]).token
        task = App(namespace="shop").task(name="order")(lambda: None)
        self.write(task.using(key="order").prepare())
        with SyncClient(token=token) as client:
            for rows in (2, 1):
                self.write(task.prepare_signal("approved", **KEYED), request_id="hook-1")
                assert outbox.relay(self.engine, client).hand_over() == rows


class SignalCases(WithDatabase):
    def setUp(self):
        super().setUp()
        answers.clear()
        self.clock_ms = 0
        self.cluster = self.enterContext(LocalCluster(app))

    def relay(self):
        return outbox.relay(self.engine, app.client)

    def answers(self):
        """Sends all rows, also those that a dead relay has claimed, and runs the jobs."""
        with later(minutes=1):
            self.relay().hand_over()
        self.cluster.run_until_idle()
        assert self.relay().backlog() == Backlog(0, None, 0)
        return sorted(answers)

    def poll(self, times=6):
        """Lets the relay and the worker take turns, long before a claim expires."""
        for _ in range(times):
            self.clock_ms += 200
            with mock.patch("raftsched.outbox.relay.now_ms", return_value=now_ms() + self.clock_ms):
                self.relay().hand_over()
            self.cluster.run_until_idle()
        # A flow repeats the code outside its steps at each wake.
        return [*dict.fromkeys(answers)]

    def states(self):
        return [job.state for job in self.cluster.jobs()]

    def die_before_deleting(self):
        relay = self.relay()
        with mock.patch.object(relay._table, "delete", side_effect=Killed), contextlib.suppress(Killed):
            relay.hand_over()

    def test_an_approval_follows_its_order_in_the_same_or_a_later_transaction(self):
        for number, address in enumerate(({"job": "a"}, {"key": "a"})):
            self.write(order(number, address), checkout.prepare_signal("approved", **address))
        for number, address in enumerate(({"job": "b"}, {"key": "b"}), 2):
            self.write(order(number, address))
            self.write(checkout.prepare_signal("approved", **address))
        assert self.answers() == [(number, "approved") for number in range(4)]

    def test_an_approval_follows_an_order_of_an_earlier_round(self):
        others = [checkout.using(delay=3_600).prepare(0)] * ROUND_ROWS
        self.write(order(1, KEYED), *others, checkout.prepare_signal("approved", **KEYED))
        assert self.answers() == [(1, "approved")]

    def test_a_rollback_sends_nothing(self):
        self.write(order(1, NAMED))
        with Session(self.engine) as session:
            outbox.add(session, checkout.prepare_signal("declined", **NAMED), checkout.prepare_cancel(**NAMED))
            session.rollback()
            outbox.add(session, checkout.prepare_signal("approved", **NAMED))
            session.commit()
        assert self.answers() == [(1, "approved")]

    def test_a_cancel_ends_the_job_before_it_and_spares_the_job_after_it(self):
        for first, address in ((1, NAMED), (3, KEYED)):
            cancel, signal = checkout.prepare_cancel(**address), checkout.prepare_signal("approved", **address)
            self.write(order(first, address), cancel, order(first + 1, address), signal)
        assert self.answers() == [(2, "approved"), (4, "approved")]
        assert self.states() == [JobState.CANCELLED, JobState.SUCCEEDED] * 2

    def test_a_job_may_be_named_by_its_id(self):
        first, second = (checkout.send(number).job_id for number in (1, 2))
        self.write(checkout.prepare_cancel(job=first), checkout.prepare_signal("approved", job=second))
        assert (self.answers(), self.states()) == ([(2, "approved")], [JobState.CANCELLED, JobState.SUCCEEDED])

    def test_the_job_of_a_key_that_waits_for_a_signal_gets_it_and_the_newer_job_gets_the_next(self):
        self.write(order(1, KEYED))
        assert not self.answers()
        self.write(order(2, KEYED), *[checkout.prepare_signal("approved", **KEYED)] * 2)
        self.poll(1)
        assert self.answers() == [(1, "approved"), (2, "approved")]

    def test_a_signal_by_key_waits_until_the_older_job_shows_whether_it_needs_it(self):
        send, signal = parcel.using(**KEYED).prepare, partial(parcel.prepare_signal, **KEYED)
        self.write(send(1), signal("verdict", "first"))
        self.poll(1)
        self.write(send(2), signal("verdict", "second"), signal("shipped"), signal("packed"), signal("packed"))
        assert self.poll() == [(1, "first"), (2, "second")]
        assert (self.states()[0], self.relay().backlog()) == (JobState.SUCCEEDED, Backlog(0, None, 0))

    def test_a_signal_that_waits_for_the_older_job_spares_a_later_job_of_the_key(self):
        send, signal = parcel.using(**KEYED).prepare, partial(parcel.prepare_signal, **KEYED)
        self.write(send(1))
        self.poll(1)
        self.write(send(2), signal("verdict", "second"), parcel.prepare_cancel(**KEYED), send(3), signal("packed"))
        with self.assertLogs("raftsched", "ERROR"):
            assert not self.poll()

    def test_a_signal_that_waits_for_the_older_job_does_not_approve_later_arguments(self):
        send, signal = parcel.using(**KEYED).prepare, partial(parcel.prepare_signal, **KEYED)
        self.write(send(1), signal("verdict", "first"))
        self.poll(1)
        self.write(send(2), signal("verdict", "second"), send(3), signal("verdict", "third"))
        self.write(signal("packed"), signal("packed"), signal("shipped"))
        assert self.poll() == [(1, "first"), (3, "third")]
        assert self.relay().backlog() == Backlog(0, None, 0)

    def test_a_loop_gets_its_signals_in_order(self):
        self.write(cart.using(**KEYED).prepare(0))
        for value in "abac":
            self.write(cart.prepare_signal("item", value, **KEYED))
        self.write(cart.prepare_signal("close", "d", **KEYED))
        assert self.poll() == [*enumerate("abacd")]
        assert self.relay().backlog() == Backlog(0, None, 0)

    def test_a_loop_may_keep_a_name_for_long_and_gets_the_signal_that_it_needs_first(self):
        items = (cart.prepare_signal("item", value, **KEYED) for value in ("a", "ask", "b"))
        self.write(cart.using(**KEYED).prepare(0), *items)
        self.poll()
        self.clock_ms += 3_600_000
        assert self.poll() == [(0, "a"), (1, "ask")]
        self.write(cart.prepare_signal("answer", **KEYED))
        self.clock_ms += 10_000
        self.poll(1)
        self.clock_ms += 10_000
        assert self.poll(1) == [(0, "a"), (1, "ask"), (2, "b")]

    def test_a_loop_gets_each_of_several_equal_signals(self):
        items = (cart.prepare_signal("item", value, **KEYED) for value in (10, 10, 10, 5))
        self.write(cart.using(**KEYED).prepare(0), *items, cart.prepare_signal("close", 0, **KEYED))
        assert self.poll() == [*enumerate((10, 10, 10, 5, 0))]
        assert self.relay().backlog() == Backlog(0, None, 0)

    def test_an_equal_repeat_to_a_flow_that_does_not_loop_delays_nothing_and_is_dropped(self):
        signal = partial(poller.prepare_signal, **KEYED)
        self.write(poller.using(**KEYED).prepare(), *[signal("go")] * 3, signal("stop"))
        with self.assertNoLogs("raftsched", "WARNING"):
            self.poll(2)
            self.cluster.advance(61)
            assert self.answers() == [(0, "stopped")]

    def test_a_loop_whose_first_round_is_long_gets_its_signals_in_order(self):
        self.write(inbox.using(**KEYED).prepare(0), *(inbox.prepare_signal("mail", one, **KEYED) for one in "abc"))
        self.relay().hand_over()
        self.clock_ms += 3_600_000
        self.write(inbox.prepare_signal("mail", "d", **KEYED))
        assert self.poll() == [*enumerate("abcd")]

    def test_a_flow_that_ends_without_reading_another_value_has_a_warning(self):
        for number, second in enumerate("yn"):
            signal = partial(parcel.prepare_signal, job=second)
            self.write(parcel.using(job_name=second).prepare(number), signal("verdict", "y"), signal("verdict", second))
            self.write(signal("packed"))
        assert self.poll(1) == [(0, "y"), (1, "y")]
        assert self.warnings() == ["", ""]
        self.write(*(parcel.prepare_signal("shipped", job=name) for name in "yn"))
        self.answers()
        assert self.warnings() == ["", 'The flow has ended, and left 1 more of the signal "verdict" unread.']
        assert any('"verdict" unread' in one.summary for one in app.client.explain("n").also)

    def warnings(self):
        return [app.client.get_execution(job.last_execution_id).journal.warning for job in self.cluster.jobs()]

    def test_a_backlog_leaves_the_outbox_while_no_worker_runs(self):
        values = ["apple", "apple", "pear", *range(20)]
        items = (cart.prepare_signal("item", value, **KEYED) for value in values)
        self.write(cart.using(**KEYED).prepare(0), *items, cart.prepare_signal("close", "end", **KEYED))
        assert (self.relay().hand_over(), self.relay().backlog()) == (25, Backlog(0, None, 0))
        assert self.answers() == [*enumerate([*values, "end"])]

    def test_a_repeat_in_the_first_round_lets_no_later_signal_overtake(self):
        signal = partial(cart.prepare_signal, **KEYED)
        self.write(cart.using(**KEYED).prepare(0), signal("item", "ask"))
        self.poll(1)
        self.write(signal("item", "ask"), signal("item", "pear"), signal("close", "end"), *[signal("answer")] * 2)
        assert self.poll(1) == [*enumerate(("ask", "ask", "pear", "end"))]

    def test_a_round_retries_only_a_few_held_rows_and_they_all_leave_once_the_choice_is_clear(self):
        send, signal = parcel.using(**KEYED).prepare, partial(parcel.prepare_signal, **KEYED)
        self.write(send(1))
        self.poll(1)
        self.write(send(2), *(signal("verdict", number) for number in range(40)))
        relay = self.relay()
        assert relay._send(relay._claim()).registered == 1
        app.client.cancel(self.cluster.jobs()[0].id)
        with later(minutes=1):
            claimed = relay._claim()
            assert len(claimed) == 10
            relay._send(claimed)
            relay.hand_over()
        self.write(signal("packed"))
        assert self.answers() == [(2, 0)]

    def test_a_cancel_of_a_dead_letter_is_set_aside_and_works_after_the_replay(self):
        self.make_dead_letters()
        self.write(fragile.prepare_cancel(**NAMED), fragile.prepare_cancel(**KEYED))
        with self.assertLogs("raftsched", "ERROR"):
            self.relay().hand_over()
        rows = self.relay().set_aside()
        assert ["Discard the dead letter" in row.error for row in rows] == [True, True]
        self.replay()
        for row in rows:
            self.relay().retry(row.id)
        assert (self.answers(), self.states()) == ([], [JobState.CANCELLED] * 2)

    def test_a_dead_letter_keeps_a_signal_for_its_replay(self):
        self.make_dead_letters()
        self.write(fragile.prepare_signal("ok", "a", **NAMED), fragile.prepare_signal("ok", "b", **KEYED))
        assert not self.answers()
        self.replay()
        assert self.answers() == [(0, "a"), (0, "b")]

    def make_dead_letters(self):
        self.write(fragile.using(job_name="order").prepare(), fragile.using(**KEYED).prepare())
        self.relay().hand_over()
        answers.append((0, "broken"))
        with self.assertLogs("raftsched"):
            for _ in range(3):
                with contextlib.suppress(PermanentError):
                    self.cluster.run_until_idle()
        answers.clear()
        assert self.states() == [JobState.DEAD_LETTER] * 2

    def replay(self):
        app.client.replay([one.execution.id for one in app.client.dead_letters()])

    def test_a_cancel_ends_a_job_with_queued_signals(self):
        for address in (NAMED, KEYED):
            signals = (checkout.prepare_signal("approved", value, **address) for value in range(3))
            self.write(order(1, address), *signals, checkout.prepare_cancel(**address))
        self.relay().hand_over()
        assert (self.states(), self.relay().backlog()) == ([JobState.CANCELLED] * 2, Backlog(0, None, 0))

    def test_no_row_overtakes_one_that_another_relay_has_claimed(self):
        for number, address in enumerate((NAMED, KEYED)):
            for row in (order(number, address), checkout.prepare_signal("declined", **address)):
                self.write(row)
                self.relay()._claim()
            self.write(checkout.prepare_signal("approved", **address))
            assert self.relay().hand_over() == 3
        assert self.answers() == [(0, "declined"), (1, "declined")]

    def test_a_signal_does_not_overtake_a_cancel_that_names_the_job_in_another_way(self):
        job_id = checkout.using(key="order").send(1).job_id
        self.write(checkout.prepare_cancel(**KEYED))
        self.relay()._claim()
        self.write(checkout.prepare_signal("approved", job=job_id))
        with self.assertLogs("raftsched", "ERROR"):
            self.relay().hand_over()
        assert self.states() == [JobState.CANCELLED]

    def test_a_send_does_not_overtake_the_approval_of_the_arguments_that_it_replaces(self):
        checkout.using(key="order").send(1)
        self.write(checkout.prepare_signal("approved", **KEYED))
        self.relay()._claim()
        self.write(order(2, KEYED))
        self.relay().hand_over()
        assert not self.answers()

    def test_a_dead_relays_repeat_spares_the_next_job_of_the_name_or_key(self):
        for number, (address, is_cancel) in enumerate((one, does) for one in (NAMED, KEYED) for does in (False, True)):
            send = checkout.using(job_name=address.get("job"), key=address.get("key")).send
            send(number)
            self.write(
                checkout.prepare_cancel(**address) if is_cancel else checkout.prepare_signal("approved", **address)
            )
            self.die_before_deleting()
            self.cluster.run_until_idle()
            successor = send(9)
            assert (9, "approved") not in self.answers()
            assert successor.state() is not JobState.CANCELLED
            successor.cancel()
        assert sorted(answers) == [(0, "approved"), (2, "approved")]

    def test_a_slow_relay_spares_the_next_job_of_the_name(self):
        checkout.using(job_name="order").send(1)
        self.write(checkout.prepare_signal("approved", **NAMED))
        claimed = (slow := self.relay())._claim()
        assert self.answers() == [(1, "approved")]
        checkout.using(job_name="order").send(2)
        slow._send(claimed)
        assert self.answers() == [(1, "approved")]

    def test_a_repeat_does_not_signal_the_next_round_of_a_loop(self):
        inbox.using(job_name="ada").send(1)
        mail = inbox.prepare_signal("mail", "hello", job="ada")
        self.write(mail, request_id="mail-1")
        self.die_before_deleting()
        self.cluster.run_until_idle()
        self.write(mail, request_id="mail-1")
        assert self.answers() == [(1, "hello")]
        for _ in range(2):
            self.write(mail)
            self.answers()
        assert answers == [(1, "hello"), (2, "hello"), (3, "hello")]

    def test_a_repeated_transaction_with_a_request_id_does_not_cancel_a_later_job_of_the_key(self):
        for row in (None, order(1, KEYED), None):
            self.write(row or checkout.prepare_cancel(**KEYED), request_id=None if row else "x" * 200)
        self.write(checkout.prepare_signal("approved", **KEYED))
        assert self.answers() == [(1, "approved")]

    def test_a_repeated_transaction_with_a_request_id_signals_only_its_first_job(self):
        for number, address in enumerate((NAMED, KEYED)):
            answers.clear()
            signal = checkout.prepare_signal("approved", **address)
            self.write(order(number, address))
            for _ in range(2):
                self.write(signal, request_id="hook-1")
                assert self.answers() == [(number, "approved")]
            self.write(order(9, address))
            self.write(signal, request_id="hook-1")
            assert self.answers() == [(number, "approved")]
            self.write(signal, request_id="hook-2")
            assert self.answers() == [(number, "approved"), (9, "approved")]

    def test_a_repeated_transaction_with_a_request_id_does_not_cancel_a_later_job_of_the_name(self):
        for number in range(2):
            self.write(order(number, NAMED))
            self.write(checkout.prepare_cancel(**NAMED), request_id="hook-1")
            self.answers()
        self.write(checkout.prepare_signal("approved", **NAMED))
        assert self.answers() == [(1, "approved")]

    def test_a_signal_without_a_job_is_set_aside(self):
        inbox.using(job_name="order").send(1)
        self.write(*(checkout.prepare_signal("approved", **address) for address in (NAMED, KEYED)))
        with self.assertLogs("raftsched", "ERROR"):
            assert self.relay().hand_over() == 0
        assert [row.error.partition(":")[0] for row in self.relay().set_aside()] == ["JobNotFound"] * 2

    def test_bad_input_is_refused_before_anything_is_written(self):
        for field, prepare in (
            ("job", lambda: checkout.prepare_signal("order", "approved")),
            ("job", lambda: checkout.prepare_cancel(job="a", key="a")),
            ("job", lambda: checkout.prepare_cancel(key="")),
            ("job", lambda: checkout.prepare_cancel(job="x" * 201)),
            ("key", lambda: checkout.prepare_cancel(key="x" * 201)),
            ("key", lambda: checkout.prepare_signal("approved", key=7)),
            ("signal", lambda: checkout.prepare_signal("", **NAMED)),
            ("value", lambda: checkout.prepare_signal("approved", bytes(100_000), **NAMED)),
        ):
            with pytest.raises(InvalidField, match=f"^{field}: "):
                self.write(order(1, NAMED), prepare())
        assert count_rows(self.engine) == 0
