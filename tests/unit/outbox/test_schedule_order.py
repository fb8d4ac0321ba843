"""What a relay sends for the changes of named schedules that have waited, and in which order."""

import random

from raftsched.client import Worker
from raftsched.outbox.schedule_order import with_earlier
from raftsched.outbox.schedule_rows import request_of, schedule_rows
from raftsched.outbox.table import Claimed

app = Worker()


@app.task(name="remind")
def remind() -> None: ...


def row_of(row_id: int, name: str) -> Claimed:
    change = remind.prepare_unschedule_all(name) if name.endswith("/") else remind.prepare_pause(name)
    (values,) = schedule_rows([change], None)
    values |= {"id": row_id, "error": None}
    return Claimed(*(values[field] for field in Claimed._fields))


def share_a_schedule(one: str, other: str) -> bool:
    return one == other or any(a.endswith("/") and b.startswith(a) for a, b in ((one, other), (other, one)))


def test_exactly_the_rows_that_share_a_schedule_come_first_also_through_a_removal_by_prefix() -> None:
    rng = random.Random(1)
    for _ in range(100):
        names = rng.choices(["7/a", "7/b", "7/x/a", "7/x/b", "7/x/", "7/", "70/a", "70/", "plain"], k=8)
        rows, claimed = [row_of(at + 1, name) for at, name in enumerate(names)], sorted(rng.sample(range(8), 2))
        needed = {*claimed}
        for at in reversed(range(8)):
            if any(at < later and share_a_schedule(names[at], names[later]) for later in needed):
                needed.add(at)
        found = with_earlier([rows[at] for at in claimed], rows.copy)
        assert [row for row, _ in found] == [rows[at] for at in sorted(needed)], (names, claimed)


def test_a_resume_says_how_long_it_has_waited() -> None:
    (resume,) = schedule_rows([remind.prepare_resume("a")], None)
    row = row_of(1, "a")._replace(job=resume["job"], written_ms=resume["written_ms"] - 60_000)
    assert request_of(row).changes[0].age.seconds >= 60
