from dataclasses import astuple, replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsched.model.errors import StoreCorrupt
from raftsched.store import id_columns, keys, rows
from raftsched.store.meta import meta_rows
from raftsched.store.queues import limit_rows

U16 = st.integers(0, (1 << 16) - 1)
U32 = st.integers(0, (1 << 32) - 1)
U64 = st.integers(0, (1 << 64) - 1)


@pytest.mark.suite("long")
@given(U64, U64, U32, U32, U32, st.text(max_size=50), st.dictionaries(st.text(max_size=20), st.text(max_size=99)))
def test_a_job_row_reads_back_and_its_slices_are_where_they_say(
    last: int, tick: int, payload: int, profile: int, schedule: int, name: str, labels: dict[str, str]
) -> None:
    head = rows.JOB.pack(rows.JOB_WAITING, last, tick, payload, profile, schedule, 5, 6, len(name.encode()))
    value = head + rows.pack_job_tail(name, labels.items())
    assert astuple(rows.JobRow.unpack(value)) == (
        rows.JOB_WAITING,
        last,
        tick,
        payload,
        profile,
        schedule,
        5,
        6,
        name,
        labels,
    )
    assert value[rows.JOB_STATE] == rows.JOB_WAITING
    assert value[rows.JOB_LAST_EXECUTION] == keys.pack_id(last)
    assert value[rows.JOB_SCHEDULED_FOR] == keys.pack_id(tick)
    assert value[rows.JOB_PROFILE] == keys.pack_small_id(profile)
    assert value[rows.JOB_SCHEDULE] == keys.pack_small_id(schedule)


@given(U64, U32, U64, U64, st.integers(1, 7))
def test_an_execution_row_reads_back_and_its_slices_are_where_they_say(
    job: int, profile: int, session: int, token: int, status: int
) -> None:
    flagged = (rows.CANCEL_REQUESTED | 4) << 24 | 5
    value = rows.EXECUTION.pack(job, 2, 3, flagged, profile, 6, 7, 0, 8, 9, session, token, 12, status, 14, 15)
    row = rows.ExecutionRow.unpack(value)
    decoded = (job, 2, 3, 4, 5, profile, 6, 7, 0, 8, 9, session, token, 12, status, 14, 15)
    assert astuple(row) == (*decoded, 0, 0, 0, "", rows.CANCEL_REQUESTED)
    assert value[rows.EXECUTION_JOB] == keys.pack_id(job)
    assert value[rows.EXECUTION_PROFILE] == keys.pack_small_id(profile)
    assert value[rows.EXECUTION_LEASE] == keys.lease(session, token)
    assert value[rows.EXECUTION_TOKEN] == keys.pack_id(token)
    assert value[rows.EXECUTION_STATUS] == status
    extra = rows.EXECUTION_EXTRA.pack(16, 17, 18) + "größer".encode()
    assert rows.ExecutionRow.unpack(value + extra) == replace(
        row, changed_ms=16, replayed_as=17, first_began_ms=18, error="größer"
    )


@given(U64, st.lists(U64, max_size=3), st.lists(U64, max_size=5), st.lists(st.tuples(U32, U32), max_size=4))
def test_a_lease_row_reads_back(
    leased_ms: int, timeouts: list[int], executions: list[int], profiles: list[tuple[int, int]]
) -> None:
    row = rows.LeaseRow(leased_ms, tuple(timeouts), id_columns.pack_ids(executions), dict(profiles))
    assert rows.LeaseRow.unpack(row.pack()) == row


@given(st.builds(limit_rows.LimitRow, U32, U64, U32, st.integers(0, 2**16 - 1), U64, U64, U32, st.booleans()))
def test_a_limit_row_reads_back(row: limit_rows.LimitRow) -> None:
    assert limit_rows.LimitRow.unpack(row.pack()) == row


@given(st.booleans(), U64, st.text(max_size=200), st.lists(st.text(max_size=63), max_size=64))
def test_a_session_row_reads_back(is_open: bool, time_ms: int, worker: str, queues: list[str]) -> None:
    row = rows.SessionRow(is_open, time_ms, 2, 3, 4, worker, tuple(queues))
    assert rows.SessionRow.unpack(row.pack()) == row


@given(st.integers(0, 255), U64, U64)
def test_a_skipped_row_reads_back(reason: int, count: int, last_ms: int) -> None:
    row = rows.SkippedRow(reason, count, last_ms)
    assert rows.SkippedRow.unpack(row.pack()) == row


def test_the_state_row_reads_back() -> None:
    state = meta_rows.StateRow(1, 2, 3, b"d" * 16, *range(5, 18))
    assert meta_rows.StateRow.unpack(state.pack()) == state
    assert len(set(astuple(state))) == 17


@pytest.mark.parametrize("value", [b"", b"short", meta_rows.StateRow().pack() + b"\x00"])
def test_a_state_row_of_another_length_is_corrupt(value: bytes) -> None:
    with pytest.raises(StoreCorrupt):
        meta_rows.StateRow.unpack(value)


@pytest.mark.parametrize("name", ["state", "scheduled_for_ms", "payload_bytes", "cancelled_ms"])
def test_changing_a_number_of_a_job_leaves_the_other_fields(name: str) -> None:
    job_row = rows.relabelled_job(rows.JOB.pack(*range(1, 9), 0), "né", [("a", "b")])
    expected = replace(rows.JobRow(*range(1, 9), "né", {"a": "b"}), **{name: 99})
    assert rows.JobRow.unpack(rows.changed_job(job_row, **{name: 99})) == expected


@pytest.mark.parametrize("tail", [b"", rows.EXECUTION_EXTRA.pack(21, 22, 23) + b"an error"], ids=["short", "long"])
def test_changing_a_field_of_an_execution_leaves_the_others(tail: bytes) -> None:
    execution_row = rows.EXECUTION.pack(*range(1, 17)) + tail
    numbers = ("payload_bytes", "failures", "lost_leases", "started_ms", "ended_ms", "changed_ms", "first_began_ms")
    for change in ({"error": "né"}, {"replayed_as": rows.DISCARDED}, *({name: 99} for name in numbers)):
        changed = rows.ExecutionRow.unpack(rows.changed_execution(execution_row, **change))
        assert changed == replace(rows.ExecutionRow.unpack(execution_row), **change)
    assert len(rows.changed_execution(execution_row, changed_ms=0)) == len(execution_row)
