"""A dedup key has one owner at a time, gives its result to later claimants, and eventually expires."""

import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import IdempotencyConflict, InvalidField, KeyNotOwned, LeaseOver
from raftsched.state.commands import dedup
from raftsched.state.results import Done, KeyClaimed, KeysChanged, Rejected, Result
from raftsched.store import keys
from tests.unit.state.support.costs import PAGE_BYTES, count_calls, written_bytes
from tests.unit.state.support.machines import START_MS, Node, replayed
from tests.unit.state.support.sealed import SealedNode

DAY_MS = limits.DAY_MS


def claim(node: Node, token: int, execution: int = 1, key: str = "k", **settings: Any) -> KeyClaimed:
    values: dict[str, Any] = {"namespace": "default", "keep_ms": DAY_MS, **settings}
    return node.want(KeyClaimed, command_pb2.ClaimKey(key=key, execution=execution, token=token, **values))


def complete(node: Node, token: int, key: str = "k", result: bytes = b"") -> None:
    node.want(Done, command_pb2.CompleteKey(namespace="default", key=key, token=token, result=result))


def put_of(
    key: str, value: bytes, request_id: str = "", *, keep_ms: int = 1_000, namespace: str = "default"
) -> command_pb2.CompleteKey:
    once = command_pb2.Once(about=key, key=request_id or f"of {value!r}", fingerprint=value.ljust(16))
    return command_pb2.CompleteKey(namespace=namespace, key=key, result=value, put={"keep_ms": keep_ms, "once": once})


def read_of(key: str, namespace: str = "default") -> command_pb2.ClaimKey:
    return command_pb2.ClaimKey(namespace=namespace, key=key, read_only=True)


def read(node: Node, key: str = "k", namespace: str = "default") -> bytes | None:
    before = node.table("dedup")
    found = node.want(KeyClaimed, read_of(key, namespace))
    assert (found.claimed, node.table("dedup")) == (False, before)
    return found.result if found.completed else None


def leased_again(node: Node, session: int) -> int:
    """Ends the session, leases its execution again, and returns the new fencing token."""
    node.do(command_pb2.CloseSession(session=session))
    return node.lease(node.open_session()).token


def test_the_first_to_claim_owns_the_key_and_may_claim_it_again(node: Node) -> None:
    leased = node.run(node.open_session(), 2)
    first = claim(node, leased.token, 1)
    assert (first.claimed, first.token, first.expiry_ms) == (True, leased.token, START_MS + DAY_MS)
    assert claim(node, leased.token, 1).claimed
    # Another execution under the same lease counts as a different owner.
    other = claim(node, leased.token, 2)
    assert other == KeyClaimed(False, False, b"", leased.token, START_MS + DAY_MS)
    assert claim(node, leased.token, 2, key="another").claimed
    assert claim(node, leased.token, 2, namespace="elsewhere").claimed


def test_a_claim_after_completion_gets_the_result(node: Node) -> None:
    session = node.open_session()
    leased = node.run(session)
    claim(node, leased.token)
    complete(node, leased.token, result=b"receipt 7")
    token = leased_again(node, session)
    assert claim(node, token) == KeyClaimed(False, True, b"receipt 7", leased.token, START_MS + DAY_MS)


def test_a_run_that_lost_its_lease_before_it_completed_is_taken_over_and_cannot_complete(node: Node) -> None:
    session = node.open_session()
    leased = node.run(session)
    claim(node, leased.token)
    token = leased_again(node, session)
    assert claim(node, token).claimed
    late = command_pb2.CompleteKey(namespace="default", key="k", token=leased.token)
    node.refused(KeyNotOwned, late)
    complete(node, token, result=b"once")
    node.refused(KeyNotOwned, late)


def test_a_run_without_a_lease_cannot_claim_but_can_complete_a_key_that_nobody_took_over(node: Node) -> None:
    session = node.open_session()
    leased = node.run(session)
    claim(node, leased.token)
    node.do(command_pb2.CloseSession(session=session))
    keep: dict[str, Any] = {"namespace": "default", "keep_ms": DAY_MS}
    node.refused(LeaseOver, command_pb2.ClaimKey(key="k", execution=1, token=leased.token, **keep))
    node.refused(LeaseOver, command_pb2.ClaimKey(key="new", execution=99, token=leased.token, **keep))
    complete(node, leased.token)


def test_a_key_that_was_completed_stays_so_whatever_is_repeated(node: Node) -> None:
    leased = node.run(node.open_session())
    claim(node, leased.token)
    complete(node, leased.token, result=b"first")
    before = node.dump()
    complete(node, leased.token, result=b"second")
    assert claim(node, leased.token).result == b"first"
    assert node.dump() == before


def test_a_key_is_kept_for_its_time_after_its_last_change(node: Node) -> None:
    session = node.open_session(ttl_ms=80_000_000)
    leased = node.run(session)
    claim(node, leased.token, keep_ms=10_000)
    node.advance(9_999)
    complete(node, leased.token)
    node.advance(9_999)
    assert claim(node, leased.token, keep_ms=10_000).completed
    node.advance(1)
    node.refused(KeyNotOwned, command_pb2.CompleteKey(namespace="default", key="k", token=leased.token))
    assert claim(node, leased.token, keep_ms=10_000).claimed
    assert len(node.table("dedup")) == 2


def test_a_claim_does_not_expire_while_its_lease_is_valid(node: Node) -> None:
    session = node.open_session(ttl_ms=80_000_000)
    leased = node.run(session, 2)
    assert claim(node, leased.token, 1, keep_ms=60_000).claimed
    for _ in range(3):
        node.advance(60_001)
        assert not claim(node, leased.token, 2, keep_ms=60_000).claimed
        node.reclaim_all()
        assert not claim(node, leased.token, 2, keep_ms=60_000).claimed
    node.advance(60_001)
    complete(node, leased.token, result=b"done")
    assert claim(node, leased.token, 2, keep_ms=60_000).result == b"done"
    node.advance(60_000)
    assert node.reclaim_all() == 0
    assert claim(node, leased.token, 2, keep_ms=60_000).claimed


def test_expired_keys_are_removed_in_bounded_steps(node: Node) -> None:
    leased = node.run(node.open_session())
    for number in range(30):
        claim(node, leased.token, key=f"k-{number}", keep_ms=1_000 if number < 25 else DAY_MS)
    node.ack(leased.token, leased.executions)
    node.advance(1_001)
    node.do(command_pb2.Tick(limit=1))
    context = node.machine._context
    assert dedup.next_expiry_ms(context) == START_MS + 1_000
    assert [dedup.forget_expired(context, 10) for _ in range(4)] == [10, 10, 5, 0]
    assert len(node.table("dedup")) == 10
    assert dedup.next_expiry_ms(context) == START_MS + DAY_MS


@pytest.mark.parametrize(
    ("settings", "field"),
    [
        ({"key": ""}, "key"),
        ({"key": "x" * 201}, "key"),
        ({"key": "k", "keep_ms": 999}, "keep"),
        ({"key": "k", "keep_ms": limits.YEAR_MS + 1}, "keep"),
    ],
)
def test_an_invalid_claim_is_refused(node: Node, settings: dict[str, Any], field: str) -> None:
    leased = node.run(node.open_session())
    values: dict[str, Any] = {
        "namespace": "default",
        "keep_ms": DAY_MS,
        "execution": 1,
        "token": leased.token,
        **settings,
    }
    assert node.refused(InvalidField, command_pb2.ClaimKey(**values)).field == field


def test_a_result_that_is_too_large_is_refused(node: Node) -> None:
    leased = node.run(node.open_session())
    claim(node, leased.token)
    large = command_pb2.CompleteKey(namespace="default", key="k", token=leased.token, result=bytes(64 * 1024 + 1))
    assert node.refused(InvalidField, large).field == "result"


def test_claims_are_the_same_on_every_replica(node: Node, tmp_path_factory: pytest.TempPathFactory) -> None:
    session = node.open_session()
    leased = node.run(session)
    claim(node, leased.token)
    token = leased_again(node, session)
    claim(node, token)
    complete(node, token, result=b"r")
    other = replayed(node, tmp_path_factory.mktemp("other"), commit_after=(3,))
    assert other.dump() == node.dump()
    assert other.machine.digest == node.machine.digest
    other.machine.close()


def comparable(result: Result) -> object:
    return (result.error.reason, result.error.field) if isinstance(result, Rejected) else result


@pytest.mark.parametrize(
    ("seed", "has_puts"),
    [(0, False), (3, True), *(pytest.param(seed, False, marks=pytest.mark.soak) for seed in (1, 2))],
)
def test_keys_changed_together_end_as_if_changed_one_by_one(
    node: Node, tmp_path: Path, seed: int, has_puts: bool
) -> None:
    rng = random.Random(seed)
    session = node.open_session()
    runs = [
        (one, leased.token) for leased in (node.run(session, 40), node.run(session, 3)) for one in leased.executions
    ]
    asking = [*runs, (1, runs[-1][1]), (0, 0), (keys.MAX_ID, 1)]
    singly = replayed(node, tmp_path / "singly")
    seen = set()
    for ending, ending_token in rng.sample(runs, 30):
        command = command_pb2.ChangeKeys()
        for execution, token in rng.choices(asking, k=20):
            named = {"namespace": rng.choice("ab"), "key": "k" * rng.randrange(8), "token": token}
            if rng.random() < 0.3:
                command.completions.add(**named, result=b"%d" % execution)
            else:
                command.claims.add(**named, execution=execution, keep_ms=1_000)
        for _ in range(4 * has_puts):
            command.completions.append(put_of("k" * rng.randrange(4), b"p", str(rng.randrange(9)), namespace="a"))
            command.claims.insert(rng.randrange(9), read_of("k" * rng.randrange(8), rng.choice("ab")))
        results = node.want(KeysChanged, command).results
        assert [*map(comparable, results)] == [*map(comparable, singly.batch(*command.completions, *command.claims))]
        assert node.table("dedup") == singly.table("dedup")
        seen |= {result[:2] if isinstance(result, KeyClaimed) else comparable(result) for result in results}
        for one in (node, singly):
            one.ack(ending_token, [ending])
            one.advance(300)
    singly.machine.close()
    assert len(seen) == 7, "three results of claims, a completion and three refusals"


def test_a_key_in_a_batch_costs_five_rows_and_no_read_of_its_own_execution(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    leased = node.run(node.open_session(), 100)
    claims, completions = command_pb2.ChangeKeys(), command_pb2.ChangeKeys()
    for execution in leased.executions:
        named = {"namespace": "default", "key": f"{execution}@{START_MS}", "token": leased.token}
        claims.claims.add(**named, execution=execution, keep_ms=DAY_MS)
        completions.completions.add(**named)
    node.machine.commit()
    calls = count_calls(monkeypatch)
    node.batch(claims, completions)
    assert node.machine.dirty_ops == 500
    assert calls.total() <= 15
    assert len(node.entries[-1]) <= 8_000


def test_the_keys_of_consecutive_jobs_share_their_pages(node: Node) -> None:
    run = {"namespace": "default", "execution": 1, "token": node.run(node.open_session()).token, "keep_ms": DAY_MS}
    for first in range(10_000, 20_000, 250):
        before = written_bytes()
        node.do(command_pb2.ChangeKeys(claims=[{**run, "key": f"{first + at}@{START_MS}"} for at in range(250)]))
        node.machine.commit()
    assert (written_bytes() - before) / PAGE_BYTES < 30


def test_long_keys_with_the_same_beginning_are_different_keys(node: Node) -> None:
    token = node.run(node.open_session(), 2).token
    assert claim(node, token, 1, key="k" * 50 + "1").claimed
    assert claim(node, token, 2, key="k" * 50 + "2").claimed


def test_hashed_keys_of_an_earlier_release_stay_valid_until_they_expire(tmp_path: Path) -> None:
    earlier = SealedNode(tmp_path, level=1)
    token = earlier.run(earlier.open_session(ttl_ms=3_600_000), 2).token
    for key in ("open", "done"):
        claim(earlier, token, key=key, keep_ms=1_000)
    complete(earlier, token, "done", b"paid")
    with earlier.converted() as node:
        assert claim(node, token, 2, key="done").result == b"paid"
        assert not claim(node, token, 2, key="open").claimed
        complete(node, token, "open")
        assert len(node.table("dedup")) == 4
        node.advance(2_000)
        node.batch()
        assert dedup.forget_expired(node.machine._context, 10) == 2
        assert claim(node, token, 2, key="done").claimed


def test_a_key_can_be_kept_until_its_execution_and_all_replays_have_finished(node: Node) -> None:
    session = node.open_session()
    leased = node.run(session)
    claim(node, leased.token, keep_ms=1_000, keep_while_unfinished=True)
    complete(node, leased.token, result=b"once")
    for execution in (1, 2, 3):
        node.advance(2 * DAY_MS)
        assert claim(node, leased.token, execution).result == b"once"
        node.fail(leased.token, [execution], permanent=True)
        node.reclaim_all(age_ms=1_000)
        node.do(command_pb2.ReplayDeadLetters(executions=keys.pack_id(execution)))
        leased = node.lease(session)
    node.ack(leased.token, [4])
    node.advance(2 * DAY_MS)
    node.reclaim_all()
    assert node.table("dedup") == []


def find(node: Node, token: int, execution: int) -> KeyClaimed:
    return claim(node, token, execution, keep_ms=7 * DAY_MS, keep_while_unfinished=True)


def found_by(node: Node, session: int, finders: int) -> int:
    """Lets execution 1 complete a key, and the next ones find it twice while that still runs. Returns the token."""
    token = node.run(session, 1 + finders).token
    assert find(node, token, 1).claimed
    complete(node, token, result=b"once")
    for execution in [*range(2, 2 + finders)] * 2:
        assert find(node, token, execution).result == b"once"
    return token


@pytest.mark.parametrize("last", [1, 2, 3, 4])
def test_a_key_is_kept_for_every_run_that_has_found_it(node: Node, last: int) -> None:
    token = found_by(node, session := node.open_session(), 3)
    node.ack(token, sorted({1, 2, 3, 4} - {last}))
    node.fail(token, [last], permanent=True)
    for _ in range(2):
        node.advance(8 * DAY_MS)
        node.reclaim_all(limit=2, age_ms=1_000)
    node.do(command_pb2.ReplayDeadLetters(executions=keys.pack_id(last)))
    token = node.lease(session).token
    assert find(node, token, 5).result == b"once"
    node.ack(token, [5])
    node.advance(8 * DAY_MS)
    node.reclaim_all()
    assert node.table("dedup") == []


def test_finished_finders_do_not_extend_a_key(node: Node) -> None:
    node.ack(found_by(node, node.open_session(), 2), [1, 2, 3])
    node.advance(7 * DAY_MS + 1)
    node.reclaim_all()
    assert node.table("dedup") == []


def test_a_put_ends_what_finders_keep(node: Node) -> None:
    token = found_by(node, node.open_session(), 2)
    node.want(Done, put_of("k", b"new"))
    node.advance(2_000)
    assert find(node, token, 3).claimed
    complete(node, token, result=b"again")
    node.ack(token, [1, 3])
    node.advance(8 * DAY_MS)
    node.reclaim_all()
    assert read(node) is None


def claim_start(node: Node, token: int, execution: int = 1) -> KeyClaimed:
    return claim(node, token, execution, f"{execution}/start/", keep_ms=1_000, records_start=True)


def test_a_start_record_names_its_first_lease_for_as_long_as_the_execution_may_be_leased(node: Node) -> None:
    session = node.open_session()
    first = token = node.run(session).token
    assert claim_start(node, first).claimed
    assert claim_start(node, first) == KeyClaimed(False, True, b"", first, START_MS + 1_000)

    def snooze(token: int, _executions: list[int]) -> None:
        node.do(command_pb2.Fail(failures=[{"token": token, "execution": 1, "snooze": True, "retry_after_ms": DAY_MS}]))

    interruptions: list[Callable[[int, list[int]], object]] = [node.release, node.fail, snooze]
    for interrupt in interruptions:
        interrupt(token, [1])
        node.advance(3 * DAY_MS)
        node.reclaim_all()
        node.fire()
        token = node.lease(session).token
        assert token > first
        assert claim_start(node, token).token == first
    # The record also holds if it is overdue, and retention has not extended it yet.
    node.advance(3 * DAY_MS)
    assert claim_start(node, leased_again(node, session)).token == first


def test_start_records_are_removed_soon_after_their_executions_have_ended(node: Node) -> None:
    token = node.run(node.open_session(), 3).token
    for execution in (1, 2, 3):
        claim_start(node, token, execution)
    node.ack(token, [1])
    node.fail(token, [2], permanent=True)
    node.advance(1_001)
    node.reclaim_all()
    assert len(node.table("dedup")) == 2
    node.ack(token, [3])
    node.advance(2_001)
    node.reclaim_all()
    assert node.table("dedup") == []


def test_a_start_record_cannot_be_kept_for_replays(node: Node) -> None:
    token = node.run(node.open_session()).token
    both = command_pb2.ClaimKey(
        key="k", execution=1, token=token, keep_ms=1_000, records_start=True, keep_while_unfinished=True
    )
    assert node.refused(InvalidField, both).field == "records_start"


def test_a_put_key_is_done_until_it_expires_and_a_later_put_replaces_it(node: Node) -> None:
    token = node.run(node.open_session()).token
    assert read(node) is None
    node.want(Done, put_of("k", b"first", keep_ms=DAY_MS))
    assert claim(node, token) == KeyClaimed(False, True, b"first", 0, START_MS + DAY_MS)
    node.want(Done, put_of("k", b""))
    node.advance(999)
    assert (read(node), read(node, namespace="other")) == (b"", None)
    node.advance(1)
    assert read(node) is None
    node.advance(1)
    node.reclaim_all()
    assert node.table("dedup") == []


def test_the_late_copy_of_a_put_does_not_undo_a_later_put(node: Node) -> None:
    for value in (b"first", b"second", b"first"):
        node.want(Done, put_of("k", value))
    assert read(node) == b"second"
    node.want(Done, put_of("k", b"third", "r"))
    (result,) = node.want(KeysChanged, command_pb2.ChangeKeys(completions=[put_of("k", b"fourth", "r")])).results
    assert comparable(result) == (IdempotencyConflict.reason, "request_id")


def test_a_put_wins_over_an_open_claim_whose_completion_then_changes_nothing(node: Node) -> None:
    token = node.run(node.open_session()).token
    claim(node, token)
    assert read(node) is None
    node.want(Done, put_of("k", b"unwanted"))
    complete(node, token, result=b"done anyway")
    assert read(node) == b"unwanted"


def test_a_read_finds_a_key_that_is_kept_beyond_its_expiry(node: Node) -> None:
    token = node.run(node.open_session()).token
    claim(node, token, keep_ms=1_000, keep_while_unfinished=True)
    complete(node, token, result=b"r")
    node.advance(2_000)
    assert read(node) == b"r"


def test_odd_puts_and_reads_are_refused(node: Node) -> None:
    claim_start(node, node.run(node.open_session()).token)
    step = f"1@{START_MS}/step/charge"
    for command in (put_of(step, b""), read_of(step), put_of("1/start/", b""), put_of("", b"")):
        assert node.refused(InvalidField, command).field == "key"
    for keep_ms in (0, limits.YEAR_MS + 1):
        assert node.refused(InvalidField, put_of("k", b"", keep_ms=keep_ms)).field == "put.keep"
    node.want(Done, put_of("orders/step/7", b""))
