"""What a named schedule's running attempt keeps, and may still save, after a removal or an undone postponement."""

from pathlib import Path
from typing import Any

import pytest

from raftsched.model import levels
from raftsched.model.errors import JobStateForbids
from raftsched.model.limits import DAY_MS
from raftsched.state.commands.cancelled_backlog import RECHECK_MS
from raftsched.state.results import ScheduleOutcome, SchedulesChanged
from tests.unit.state.support.machines import START_MS, Node
from tests.unit.state.support.named_schedules import MINUTELY, change_command, date, fire_for

FIRST, LATER = {"run_at": date(START_MS)}, {"run_at": date(START_MS + DAY_MS)}
REMOVALS = [{"name": "7/a", "remove": True}, {"name": "7/", "remove_all": True}]


def save(timing: dict[str, Any], name: str = "7/a") -> dict[str, Any]:
    return {"name": name, "save": timing}


def change(node: Node, *changes: dict[str, Any], by: int | None = 0) -> ScheduleOutcome:
    command = change_command(node.now_ms, *(one | {"saved_by_execution_id": by} for one in changes))
    return node.want(SchedulesChanged, command).outcomes[0]


def begin(node: Node) -> int:
    """Leases the first date's run, which is execution 1, and returns its token."""
    change(node, save(FIRST))
    fire_for(node, 1)
    return node.lease(node.open_session(ttl_ms=DAY_MS)).token


def count_jobs(node: Node) -> int:
    node.check()
    return len(node.table("jobs"))


@pytest.mark.parametrize("removal", REMOVALS)
@pytest.mark.parametrize("timing", [LATER, MINUTELY])
def test_a_run_cannot_revive_its_removed_schedule(node: Node, removal: dict[str, Any], timing: dict[str, Any]) -> None:
    token = begin(node)
    change(node, removal)
    assert change(node, save(timing), by=1).error is None
    node.ack(token, [1])
    node.tick()
    # An outbox delivers the save after the run has ended.
    assert change(node, save(timing), save(timing, "other"), by=1).error is None
    assert count_jobs(node) == 2
    change(node, save(timing))
    assert count_jobs(node) == 3


def test_a_removed_run_leaves_a_new_schedule_of_its_name_alone(node: Node) -> None:
    begin(node)
    change(node, REMOVALS[0], save(MINUTELY))
    before = node.job(2)
    change(node, save(LATER), by=1)
    assert node.job(2) == before


@pytest.mark.parametrize("removal", REMOVALS)
def test_a_run_may_remove_its_schedule_and_save_it_again(node: Node, removal: dict[str, Any]) -> None:
    begin(node)
    change(node, removal, by=1)
    change(node, save(MINUTELY), by=1)
    assert count_jobs(node) == 2


def test_a_date_without_an_author_is_refused_until_the_attempt_ends(node: Node) -> None:
    token = begin(node)
    change(node, REMOVALS[0])
    assert isinstance(change(node, save(LATER), by=None).error, JobStateForbids)
    node.ack(token, [1])
    assert change(node, save(LATER), by=None).error is None
    assert count_jobs(node) == 2


@pytest.mark.parametrize("by", [1, None])
def test_the_previous_level_revives_the_schedule(tmp_path: Path, by: int | None) -> None:
    begin(node := Node(tmp_path, level=levels.LEVEL_8))
    change(node, REMOVALS[0])
    change(node, save(LATER), by=by)
    assert count_jobs(node) == 2


def is_retried(node: Node, token: int) -> bool:
    node.advance(RECHECK_MS)
    node.tick()
    node.fail(token, [1])
    fire_for(node, 1)
    node.tick()
    node.check()
    return [*node.lease(node.open_session()).executions] == [1]


@pytest.mark.parametrize(
    ("edits", "keeps_retries"),
    [
        ([save(LATER), save(FIRST)], True),
        ([save(LATER), save({"run_at": date(START_MS - DAY_MS)})], True),
        ([save(LATER), save(FIRST), save(LATER)], False),
        ([save(LATER), save(FIRST), save(LATER), save(FIRST)], True),
        ([save(LATER) | {"paused": True}, save(FIRST) | {"paused": False}], False),
    ],
)
def test_an_undone_postponement_keeps_its_run(node: Node, edits: list[dict[str, Any]], keeps_retries: bool) -> None:
    token = begin(node)
    for edit in edits:
        change(node, edit)
    assert is_retried(node, token) == keeps_retries


@pytest.mark.parametrize("level", [levels.LEVEL_8, levels.UNDONE_POSTPONEMENTS])
def test_no_worker_is_asked_to_drop_a_run_that_the_same_request_restores(tmp_path: Path, level: int) -> None:
    token = begin(node := Node(tmp_path, level=level))
    asks_worker = bool(change(node, save(LATER), save(FIRST)).leased)
    assert is_retried(node, token) == (not asks_worker) == (level == levels.UNDONE_POSTPONEMENTS)
