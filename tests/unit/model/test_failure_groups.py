"""Errors are in the same group when only their numbers, ids and addresses differ."""

import pytest

from raftsched.model.failure_groups import group_of


@pytest.mark.parametrize(
    ("error", "pattern"),
    [
        ('psycopg2.Error: order 17 is locked\n  File "a.py", line 3', "order * is locked"),
        ("no route to 10.0.0.7:5432 after 1.5s", "no route to * after *"),
        ("late since 2030-01-31T09:00:00+01:00", "late since *"),
        ("user 123e4567-abcd-12d3-a456-426614174000 is gone", "user * is gone"),
        ("ann.lee+x@example.com bounced", "* bounced"),
        ("<Pool at 0x7f3a9c> lacks report_12.csv", "<Pool at *> lacks report_*.csv"),
        ("HTTP 503 for request 9f86d081", "HTTP 503 for request *"),
        ("exit status 2, output:\nstep 1\ndisk full\n", "exit status 2, output: disk full"),
        ("größer als 5", "größer als *"),
        ("", ""),
        ("z" * 4_096, "z" * 200),
    ],
    ids=range(11),
)
def test_the_pattern_keeps_the_words_and_status_codes(error: str, pattern: str) -> None:
    assert group_of("psycopg2.Error", error).pattern == pattern


def test_the_id_follows_from_class_and_pattern() -> None:
    assert group_of("A", "row 1").id == group_of("A", "row 22").id
    assert len({group_of("A", "row 1").id, group_of("B", "row 1").id, group_of("A", "column 1").id}) == 3
