"""The tick loop and the state machine together jump over an outage, and account for every tick of it."""

from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest

from raftsched.dispatch.tick_loop import TickLoop
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import CalendarInUse
from raftsched.model.limits import HOUR_MS
from raftsched.state.results import Done, JobsCreated
from raftsched.store.meta import meta_keys
from raftsched.v1 import job_pb2
from raftsched.v1.execution_pb2 import SKIP_REASON_CANCELLED, SKIP_REASON_CATCH_UP, SKIP_REASON_PAUSED
from tests.unit.dispatch.support import ManualClock, Submitted
from tests.unit.state.support import calendars
from tests.unit.state.support.graphs import ALL_DONE, Graph
from tests.unit.state.support.machines import MINUTE_MS, Node, create_command, minute, minutely
from tests.unit.state.support.sealed import SealedNode
from tests.unit.state.support.updates import etag, times, update

# In minutes, like all times here.
MONTH = 43_200
ALL = {"catch_up": job_pb2.CATCH_UP_POLICY_ALL, "overlap": job_pb2.OVERLAP_POLICY_ALLOW}


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    node = Node(tmp_path)
    with closing(node.machine):
        yield node


def create(node: Node, count: int = 1, **settings: Any) -> list[int]:
    command = create_command(count, **settings)
    command.schedules[0].schedule = command_pb2.Schedule(expression="* * * * *", time_zone="UTC").SerializeToString()
    return list(node.want(JobsCreated, command).job_ids)


def proposed(node: Node) -> list[command_pb2.ExtendTicks]:
    submitted = Submitted()
    TickLoop(machine=node.machine, submit=submitted, clock=ManualClock(wall=node.now_ms), on_result=lambda: None).poll()
    return [command.extend_ticks for command in submitted.commands]


def come_back(node: Node, at: int) -> None:
    node.now_ms = minute(at) + 30_000
    node.batch()


def catch_up(node: Node) -> int:
    """Fires and extends until nothing is due. Returns the number of past ticks that were replicated."""
    replicated = 0
    while (commands := proposed(node)) or (node.machine.next_due_ms(range(32)) or 1 << 60) <= node.now_ms:
        node.fire()
        for command in commands:
            node.want(Done, command)
            replicated += sum(tick_ms <= node.now_ms for tick_ms in command.ticks_ms)
    node.check()
    assert not node.table("awaiting_ticks")
    assert not [key for key, _ in node.table("meta") if key.startswith(meta_keys.META_TICK_PIN)]
    return replicated


def skip(first: int, last: int, reason: int = SKIP_REASON_CATCH_UP) -> tuple[int, int, int, int]:
    return minute(first), minute(last), last - first + 1, reason


@pytest.mark.parametrize(
    ("settings", "runs", "replicated"),
    [
        ({}, 1, 2),
        ({"catch_up": job_pb2.CATCH_UP_POLICY_NONE, "catch_up_window_ms": 1_000}, 0, 2),
        ({**ALL, "catch_up_limit": 5}, 5, 6),
        ({**ALL, "catch_up_limit": 520}, 520, 521),
        ({**ALL, "catch_up_window_ms": 2 * MINUTE_MS}, 2, 122),
    ],
)
def test_only_the_ticks_that_may_run_are_replicated(
    node: Node, settings: dict[str, Any], runs: int, replicated: int
) -> None:
    (job,) = create(node, ticks_ms=minutely(64), **settings)
    come_back(node, MONTH)
    assert catch_up(node) == replicated
    assert times(node, job) == minutely(runs, first=MONTH - runs + 1)
    assert node.skipped(job) == [skip(1, MONTH - runs)]


def test_jobs_with_jitter_run_their_own_latest_ticks_after_years(node: Node) -> None:
    jobs = create(node, 10, ticks_ms=minutely(64), jitter_ms=HOUR_MS)
    come_back(node, 40 * MONTH)
    catch_up(node)
    for job in jobs:
        latest = (node.job(job).scheduled_for_ms - minute(1)) // MINUTE_MS
        assert (times(node, job), node.skipped(job)) == ([minute(latest)], [skip(1, latest - 1)])


def test_a_job_that_had_run_out_of_ticks_before_the_outage_loses_none(node: Node) -> None:
    (job,) = create(node, ticks_ms=minutely(1), overlap=job_pb2.OVERLAP_POLICY_ALLOW)
    node.now_ms = minute(1)
    node.fire()
    come_back(node, MONTH)
    catch_up(node)
    assert node.skipped(job) == [skip(2, MONTH - 1)]


@pytest.mark.parametrize("until", [MONTH, 2 * MONTH], ids=["one outage", "two outages"])
@pytest.mark.parametrize("before", ["nothing", "fire", "pause"])
def test_a_cancel_right_after_an_outage_records_all_missed_ticks(node: Node, before: str, until: int) -> None:
    (job,) = create(node, ticks_ms=minutely(64))
    if before == "pause":
        node.do(command_pb2.PauseJob(job=job))
    come_back(node, MONTH)
    if before == "fire":
        node.fire()
    node.do(command_pb2.CancelJob(job=job))
    node.check()
    come_back(node, until)
    catch_up(node)
    expected = {
        "nothing": [skip(1, MONTH, SKIP_REASON_CANCELLED)],
        "fire": [skip(1, 63), skip(64, MONTH, SKIP_REASON_CANCELLED)],
        "pause": [skip(1, MONTH, SKIP_REASON_PAUSED)],
    }
    assert (times(node, job), node.skipped(job)) == ([], expected[before])


def test_a_delete_right_after_an_outage_leaves_nothing(node: Node) -> None:
    (job,) = create(node, ticks_ms=minutely(64))
    come_back(node, MONTH)
    node.do(command_pb2.DeleteJob(job=job))
    assert (catch_up(node), node.table("skipped")) == (0, [])


def test_changes_between_outages_divide_the_missed_ticks_exactly(node: Node) -> None:
    (old,) = create(node, ticks_ms=minutely(64))
    come_back(node, MONTH)
    node.do(command_pb2.PauseJob(job=old))
    come_back(node, 2 * MONTH)
    node.do(command_pb2.ResumeJob(job=old))
    come_back(node, 3 * MONTH)
    (new,) = create(node, ticks_ms=minutely(64, first=3 * MONTH))
    come_back(node, 4 * MONTH)
    catch_up(node)
    pause = skip(MONTH + 1, 2 * MONTH, SKIP_REASON_PAUSED)
    assert node.skipped(old) == [skip(1, MONTH), pause, skip(2 * MONTH + 1, 4 * MONTH - 1)]
    assert node.skipped(new) == [skip(3 * MONTH + 1, 4 * MONTH - 1)]


@pytest.mark.parametrize("settings", [ALL, {"catch_up": job_pb2.CATCH_UP_POLICY_ALL}, {"jitter_ms": HOUR_MS}])
@pytest.mark.parametrize("has_run_out", [False, True])
def test_ticks_that_a_job_wants_only_after_the_jump_are_still_counted(
    node: Node, settings: dict[str, Any], has_run_out: bool
) -> None:
    (job,) = create(node, ticks_ms=minutely(1))
    if has_run_out:
        node.now_ms = minute(1)
        node.fire()
    come_back(node, 500)
    node.do(*proposed(node))
    node.do(update(node, job, **settings))
    catch_up(node)
    handled = len(times(node, job)) + sum(count for _, _, count, _ in node.skipped(job))
    assert node.job(job).scheduled_for_ms == minute(handled + 1)


def test_a_job_that_is_created_and_paused_after_an_outage_counts_from_its_own_first_tick(node: Node) -> None:
    create(node, ticks_ms=minutely(64))
    come_back(node, MONTH)
    (job,) = create(node, ticks_ms=minutely(64, first=MONTH))
    node.do(command_pb2.PauseJob(job=job))
    # The second extension trims the job's first tick from the table.
    for at in (2 * MONTH, 2 * MONTH + 10):
        come_back(node, at)
        catch_up(node)
    node.do(command_pb2.CancelJob(job=job))
    assert node.skipped(job) == [skip(MONTH + 1, 2 * MONTH + 10, SKIP_REASON_PAUSED)]


@pytest.mark.parametrize("since", ["creation", "update", "never"])
def test_a_join_runs_only_for_the_ticks_that_its_roots_have_in_common(tmp_path: Path, since: str) -> None:
    node = Node(tmp_path)
    with closing(node.machine):
        world = Graph(node)
        rarely = create_command(ticks_ms=[minute(10)])
        schedule = command_pb2.Schedule(expression="*/10 * * * *", time_zone="UTC")
        rarely.schedules[0].schedule = schedule.SerializeToString()
        (eager,) = create(node, ticks_ms=minutely(4), **ALL, catch_up_limit=60)
        is_rare = since == "creation"
        (lazy,) = node.want(JobsCreated, rarely).job_ids if is_rare else create(node, ticks_ms=minutely(4))
        (step,) = world.create([[]], outside={0: [lazy]})
        (join,) = world.create([[]], outside={0: [eager, step]}, rules={0: ALL_DONE})
        if since == "update":
            node.do(command_pb2.UpdateJob(job=lazy, etag=etag(node, lazy), settings=rarely, changes_schedule=True))
        come_back(node, 500)
        replicated = catch_up(node)
        world.run_all()
        if since == "never":
            assert (sorted(times(node, join)), replicated) == (minutely(60, first=441), 61)
        else:
            assert sorted(times(node, join)) == minutely(51, first=450)[::10]


def test_a_jump_from_before_a_rewind_is_ignored(node: Node) -> None:
    create(node, ticks_ms=minutely(64))
    come_back(node, MONTH)
    commands = proposed(node)
    node.rewind(MONTH // 2 * MINUTE_MS)
    node.do(*commands)
    assert len(node.table("ticks")) == 64


def test_jobs_of_an_earlier_level_lose_no_tick_of_an_outage(tmp_path: Path) -> None:
    earlier = SealedNode(tmp_path, level=3)
    (old,) = create(earlier, ticks_ms=minutely(64))
    come_back(earlier, 2_000)
    (new,) = create(earlier, ticks_ms=minutely(64, first=2_000))
    with earlier.converted() as node:
        come_back(node, MONTH)
        node.tick()
        assert catch_up(node) < 100
        assert (node.skipped(old), node.skipped(new)) == ([skip(1, MONTH - 1)], [skip(2_001, MONTH - 1)])


@pytest.mark.parametrize("is_converted", [True, False])
def test_pauses_and_cancels_between_outages_are_exact(tmp_path: Path, is_converted: bool) -> None:
    first = SealedNode(tmp_path, level=3) if is_converted else Node(tmp_path)
    (paused,) = create(first, ticks_ms=minutely(64))
    come_back(first, 2_000)
    (cancelled,) = create(first, ticks_ms=minutely(64, first=2_000))
    come_back(first, 5_000)
    first.do(command_pb2.PauseJob(job=paused))
    come_back(first, 8_000)
    first.do(command_pb2.ResumeJob(job=paused))
    with ExitStack() as stack:
        node = stack.enter_context(first.converted()) if isinstance(first, SealedNode) else first
        if not is_converted:
            stack.callback(node.machine.close)
        come_back(node, MONTH)
        node.do(command_pb2.CancelJob(job=cancelled))
        node.tick()
        catch_up(node)
        assert node.skipped(cancelled) == [skip(2_001, MONTH, SKIP_REASON_CANCELLED)]
        assert node.skipped(paused) == [skip(1, 5_000), skip(5_001, 8_000, SKIP_REASON_PAUSED), skip(8_001, MONTH - 1)]


def test_a_cancelled_job_uses_its_calendar_until_its_missed_ticks_are_counted(node: Node) -> None:
    node.do(calendars.put("2030-01-01"))
    (job,) = node.want(JobsCreated, calendars.job_with("closed", version=calendars.version(node))).job_ids
    catch_up(node)
    come_back(node, MONTH)
    node.do(command_pb2.CancelJob(job=job))
    delete = command_pb2.DeleteCalendar(namespace="default", name="closed", replaced=calendars.version(node))
    assert "until its missed ticks are counted" in str(node.refused(CalendarInUse, delete))
    catch_up(node)
    node.want(Done, delete)
