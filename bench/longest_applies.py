"""Measures the CPU time of the slowest single commands, each at the largest size that nodes and clients can send.

    python -m bench.longest_applies [--case NAME] [--lanes COUNT]

While a node applies a command, all other commands wait. The program takes a few minutes, and prints a header, and
one JSON object per case. The exit code is 1 if any `slice_ms` is above 250.

Output fields:
* items: the number of jobs, executions or dependency edges in the case.
* commands: the number of log entries that were needed to process all items.
* ms, rows: the CPU time of the slowest of these entries, and the number of rows that it wrote. Cases with
  large batches or backlogs count each commit as an entry without rows; backlogs also a full garbage collection.
* slice_ms: the longest CPU time without a preemption, which is how long Raft's heartbeats wait.
"""

import argparse
import gc
import json
import struct
import sys
import tempfile
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from bench.apply_hot_path import QUEUE, START_MS
from bench.support.machine import describe_run
from bench.support.single_machine import DAY_MS, Bench, ack, fail, profile
from raftsched.api.jobs.creation import convert_request
from raftsched.api.jobs.interning_ahead import interning_commands, profiles_of
from raftsched.api.schedules.recurrence import no_calendar
from raftsched.dispatch.fire_loop import FIRE_LIMIT
from raftsched.dispatch.lease_planner import MAX_FREE_CREDIT
from raftsched.dispatch.worker_messages import COMPLETED_AT_ONCE
from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.dag import Rule
from raftsched.store.jobs.declarations import guard
from raftsched.v1 import apply_pb2, job_pb2, limit_pb2

MINUTE_MS = 60_000
AIM_MS = 250


CASES: dict[str, Callable[[Bench], int]] = {}


def case(function: Callable[[Bench], int]) -> Callable[[Bench], int]:
    """Registers a case. A case sets up its state, calls `bench.start_measuring()`, applies the commands to measure, and
    returns its number of items.
    """
    CASES[function.__name__] = function
    return function


@case
def create_jobs(bench: Bench) -> int:
    bench.start_measuring()
    bench.create(limits.BATCH_MAX_JOBS)
    return limits.BATCH_MAX_JOBS


def _largest_batch(bench: Bench, job: Callable[[int], dict[str, Any]]) -> int:
    """Applies the commands that a node makes of a request."""
    jobs = [{"handler": "bench", **job(number)} for number in range(limits.BATCH_MAX_JOBS)]
    request = job_pb2.BatchCreateJobsRequest(jobs=jobs, request_id="import")
    command = convert_request(request, bench.now_ms, no_calendar)
    bench.start_measuring()
    for operation in (
        *(part.intern_profiles for part in interning_commands(profiles_of(command))),
        command.create_jobs,
    ):
        bench.do(operation)
        bench.measure(bench.machine.commit)
    return len(jobs)


@case
def create_with_a_schedule_each(bench: Bench) -> int:
    return _largest_batch(bench, lambda n: {"cron": {"expression": f"{n % 60} {n // 60 % 60} {n // 3_600} * * *"}})


def _labelled(number: int, count: int = 16) -> dict[str, Any]:
    return {"name": f"n{number}", "labels": {f"l{label}": f"v{number}" for label in range(count)}}


@case
def create_with_a_queue_each(bench: Bench) -> int:
    return _largest_batch(bench, lambda n: {"run_at": {}, "queue": f"q{n}", "concurrency_key": f"k{n}", **_labelled(n)})


@case
def create_with_hashed_schedules(bench: Bench) -> int:
    return _largest_batch(bench, lambda n: {"cron": {"expression": "H H * * *"}, **_labelled(n)})


@case
def create_with_everything_each(bench: Bench) -> int:
    def job(n: int) -> dict[str, Any]:
        own = {"queue": f"q{n}", "concurrency_key": f"k{n}", **_labelled(n, limits.LABELS_MAX_COUNT)}
        return {"cron": {"expression": f"{n % 60} {n // 60 % 60} {n // 3_600} * * *"}, **own}

    return _largest_batch(bench, job)


def _send_to_used_keys(bench: Bench, *, is_leased: bool) -> int:
    count, replace = limits.BATCH_MAX_KEYS, job_pb2.IF_RUNNING_REPLACE
    jobs = [{"handler": "bench", "queue": QUEUE, "key": f"k{n}", "if_running": replace} for n in range(count)]
    request = job_pb2.BatchCreateJobsRequest(jobs=[{**job, "delay": {}} for job in jobs])
    bench.do(convert_request(request, bench.now_ms, no_calendar).create_jobs)
    bench.fire_until_idle()
    if is_leased:
        bench.lease(bench.open_session(), count)
    return _largest_batch(bench, lambda n: {**jobs[n % count], "delay": {"seconds": 5}})


CASES["job_keys_replace_ready_jobs"] = partial(_send_to_used_keys, is_leased=False)
CASES["job_keys_cancel_leased_jobs"] = partial(_send_to_used_keys, is_leased=True)


def _workflow_command(bench: Bench, upstreams: Sequence[Sequence[int]], every_ms: int = 0) -> command_pb2.CreateJobs:
    create = command_pb2.CreateJobs(nodes=[f"n{number}" for number in range(len(upstreams))])
    create.profiles.append(profile(max_attempts=1))
    create.profiles.append(profile(max_attempts=1, dependency_rule=Rule.ALL_SUCCESS))
    if every_ms:
        create.schedules.add(schedule=command_pb2.Schedule(every_ms=every_ms).SerializeToString())
    for positions in upstreams:
        if positions:
            create.jobs.add(profile=1, upstream_positions=positions)
        else:
            create.jobs.add(due_ms=bench.now_ms + every_ms, schedule=len(create.schedules))
    return create


def workflow(bench: Bench, upstreams: Sequence[Sequence[int]]) -> int:
    """Creates a workflow in which step `i` depends on the steps `upstreams[i]`.

    Returns the job id of the first step; the other steps have consecutive ids.
    """
    return bench.do(_workflow_command(bench, upstreams)).job_ids[0]  # type: ignore[union-attr]


def tree() -> list[list[int]]:
    """Returns the upstreams of a 10,000-step tree: one root with 500 children, each with about 19 children."""
    return [[], *[[0]] * 500, *[[1 + number % 500] for number in range(limits.WORKFLOW_MAX_NODES - 501)]]


def layers() -> list[list[int]]:
    """Returns the upstreams of 100 layers of 22 steps, where each step depends on the whole previous layer.

    This is close to the limit on edges in one create.
    """
    return [list(range(first - 22, first)) if first else [] for first in range(0, 2_200, 22) for _ in range(22)]


@case
def create_workflow(bench: Bench) -> int:
    bench.start_measuring()
    workflow(bench, tree())
    return limits.WORKFLOW_MAX_NODES


@case
def create_dense_workflow(bench: Bench) -> int:
    bench.start_measuring()
    workflow(bench, layers())
    return sum(map(len, layers()))


def _replace_workflow(upstreams: Sequence[Sequence[int]], bench: Bench) -> int:
    """Applies a daily workflow, and then a successor with the same steps."""
    declared = command_pb2.Declaration(kind=apply_pb2.RESOURCE_KIND_WORKFLOW, namespace="default", name="daily")
    for _ in range(2):
        bench.start_measuring()
        ensure = command_pb2.Ensure(declaration=declared, guard=guard(bench.machine.view(), declared))
        ensure.create.CopyFrom(_workflow_command(bench, upstreams, DAY_MS))
        bench.do(ensure)
        declared.id, declared.count = 1, len(upstreams)
    bench.finish_dependency_work()
    return len(upstreams)


CASES["replace_workflow"] = partial(_replace_workflow, tree())
CASES["replace_workflow_of_roots"] = partial(_replace_workflow, [[]] * limits.WORKFLOW_MAX_NODES)


def _triggered_roots(bench: Bench) -> command_pb2.Declaration:
    declared = command_pb2.Declaration(kind=apply_pb2.RESOURCE_KIND_WORKFLOW, namespace="default", name="daily")
    create = _workflow_command(bench, [[]] * limits.WORKFLOW_MAX_NODES, DAY_MS)
    bench.do(command_pb2.Ensure(declaration=declared, guard=guard(bench.machine.view(), declared), create=create))
    declared.id, declared.count = 1, limits.WORKFLOW_MAX_NODES
    bench.start_measuring()
    bench.do(command_pb2.TriggerWorkflow(workflow={"id": declared.id}))
    return declared


@case
def trigger_workflow_of_roots(bench: Bench) -> int:
    return _triggered_roots(bench).count


@case
def prune_triggered_workflow_of_roots(bench: Bench) -> int:
    declared = _triggered_roots(bench)
    bench.start_measuring()
    bench.do(command_pb2.Ensure(declaration=declared, guard=guard(bench.machine.view(), declared), prunes=True))
    bench.finish_dependency_work()
    return declared.count


@case
def cancel_root_of_workflow(bench: Bench) -> int:
    root = workflow(bench, tree())
    bench.start_measuring()
    bench.do(command_pb2.CancelJob(job=root))
    bench.finish_dependency_work()
    return limits.WORKFLOW_MAX_NODES


@case
def root_of_workflow_fails(bench: Bench) -> int:
    workflow(bench, tree())
    session = bench.open_session()
    bench.fire(1)
    leased = bench.lease(session)
    bench.start_measuring()
    bench.do(fail(leased))
    bench.finish_dependency_work()
    return limits.WORKFLOW_MAX_NODES


@case
def first_layer_of_dense_workflow_fails(bench: Bench) -> int:
    workflow(bench, layers())
    session = bench.open_session()
    bench.fire(22)
    leased = bench.lease(session)
    bench.start_measuring()
    bench.do(fail(leased))
    bench.finish_dependency_work()
    return sum(map(len, layers()))


@case
def workflow_of_500_ways_succeeds(bench: Bench) -> int:
    """Runs a workflow with one root, 500 steps that depend on the root, and 99 steps that depend on all 500."""
    workflow(bench, [[], *[[0]] * 500, *[list(range(1, 501))] * 99])
    session = bench.open_session()
    bench.start_measuring()
    bench.fire(1)
    for _ in range(3):
        bench.do(ack([bench.lease(session)]))
        bench.finish_dependency_work()
    return 600


def _fired(bench: Bench, count: int = FIRE_LIMIT, *, late_ms: int = 0, **settings: Any) -> int:
    bench.create(count, bench.now_ms, **settings)
    bench.now_ms += late_ms
    bench.start_measuring()
    bench.fire_until_idle()
    return count


@case
def fire_one_offs(bench: Bench) -> int:
    return _fired(bench)


@case
def fire_recurring(bench: Bench) -> int:
    return _fired(bench, every_ms=MINUTE_MS)


@case
def fire_late_with_jitter(bench: Bench) -> int:
    return _fired(bench, late_ms=MINUTE_MS * 10, every_ms=MINUTE_MS, jitter_ms=30_000)


@case
def fire_allowing_overlap(bench: Bench) -> int:
    return _fired(bench, every_ms=MINUTE_MS, overlap=job_pb2.OVERLAP_POLICY_ALLOW, overlap_limit=3)


@case
def fire_into_overlap_queues(bench: Bench) -> int:
    bench.create(FIRE_LIMIT, bench.now_ms, every_ms=MINUTE_MS, overlap=job_pb2.OVERLAP_POLICY_QUEUE, overlap_limit=10)
    bench.fire(FIRE_LIMIT)
    bench.now_ms += MINUTE_MS
    bench.start_measuring()
    bench.fire_until_idle()
    return FIRE_LIMIT


@case
def fire_with_start_deadlines_over(bench: Bench) -> int:
    return _fired(bench, late_ms=MINUTE_MS, start_deadline_ms=1_000)


@case
def fire_replacing_leased(bench: Bench) -> int:
    session = bench.open_session()
    bench.create(FIRE_LIMIT, bench.now_ms, every_ms=MINUTE_MS, overlap=job_pb2.OVERLAP_POLICY_REPLACE)
    bench.fire_until_idle()
    bench.lease_all(session, FIRE_LIMIT)
    bench.now_ms += MINUTE_MS
    bench.start_measuring()
    bench.fire_until_idle()
    return FIRE_LIMIT


@case
def fire_replacing_leased_of_one_block(bench: Bench) -> int:
    session = bench.open_session()
    bench.create(FIRE_LIMIT, bench.now_ms, every_ms=MINUTE_MS, overlap=job_pb2.OVERLAP_POLICY_REPLACE)
    bench.create(8_000, bench.now_ms)
    while (due_ms := bench.machine.next_due_ms(range(32))) is not None and due_ms <= bench.now_ms:
        bench.fire(1)
    leased_count = 0
    while leased_count < 10_000:
        leased_count += len(bench.lease(session, 10_000).executions)
    bench.now_ms += MINUTE_MS
    bench.start_measuring()
    bench.fire_until_idle()
    return FIRE_LIMIT


@case
def fire_replacing_many_each(bench: Bench) -> int:
    """Fires 200 jobs with the REPLACE overlap policy, each of which has 100 unfinished triggered executions."""
    jobs = bench.create(200, bench.now_ms + MINUTE_MS, every_ms=MINUTE_MS, overlap=job_pb2.OVERLAP_POLICY_REPLACE)
    for job in jobs:
        for _ in range(100):
            bench.do(command_pb2.TriggerJob(job=job, ignore_overlap=True))
    bench.now_ms += MINUTE_MS
    bench.start_measuring()
    bench.fire_until_idle()
    return 200 * 100


@case
def lease_as_much_as_fits(bench: Bench) -> int:
    session = bench.open_session()
    bench.create(10_000, bench.now_ms)
    bench.fire(10_000)
    bench.start_measuring()
    while bench.machine.ready_by_queue[QUEUE]:
        bench.lease(session, 10_000)
    return 10_000


@case
def lease_as_much_as_fits_that_is_too_late(bench: Bench) -> int:
    session = bench.open_session()
    bench.create(10_000, bench.now_ms, start_deadline_ms=1_000)
    bench.fire_until_idle()
    bench.now_ms += MINUTE_MS
    bench.start_measuring()
    while bench.machine.ready_by_queue[QUEUE]:
        bench.lease(session, 10_000)
    return 10_000


@case
def lease_10000_lanes(bench: Bench) -> int:
    """Leases 10,000 executions that each belong to a different tenant, and so to a different lane (ready subqueue)."""
    session = bench.open_session()
    for first in range(0, 10_000, 1_000):
        create = command_pb2.CreateJobs()
        for number in range(1_000):
            create.profiles.append(profile(tenant=f"t{first + number}"))
            create.jobs.add(profile=number, due_ms=bench.now_ms)
        bench.do(create)
    bench.fire(10_000)
    bench.start_measuring()
    bench.lease_all(session, 10_000)
    return 10_000


@case
def ack_10000(bench: Bench) -> int:
    _, blocks = bench.create_and_lease(10_000)
    bench.start_measuring()
    bench.do(ack(blocks))
    return 10_000


@case
def ack_of_jobs_that_pause_after_failures(bench: Bench) -> int:
    _, blocks = bench.create_and_lease(10_000, pause_after_failures=3)
    bench.start_measuring()
    bench.do(ack(blocks))
    return 10_000


@case
def ack_starts_what_waits_in_overlap_queues(bench: Bench) -> int:
    session = bench.open_session()
    bench.create(
        COMPLETED_AT_ONCE, bench.now_ms, every_ms=MINUTE_MS, overlap=job_pb2.OVERLAP_POLICY_QUEUE, overlap_limit=10
    )
    bench.fire_until_idle()
    blocks = bench.lease_all(session, COMPLETED_AT_ONCE)
    bench.now_ms += MINUTE_MS
    bench.fire_until_idle()
    bench.start_measuring()
    bench.do(ack(blocks))
    return COMPLETED_AT_ONCE


@case
def fail_1000(bench: Bench) -> int:
    _, blocks = bench.create_and_lease(1_000)
    bench.start_measuring()
    bench.do(fail(blocks[0]))
    return 1_000


@case
def fail_1000_permanently(bench: Bench) -> int:
    _, blocks = bench.create_and_lease(1_000, max_attempts=1)
    bench.start_measuring()
    bench.do(fail(blocks[0]))
    return 1_000


@case
def release_10000(bench: Bench) -> int:
    _, blocks = bench.create_and_lease(10_000)
    bench.start_measuring()
    release = command_pb2.Release()
    for block in blocks:
        release.blocks.add(token=block.token, executions=struct.pack(f">{len(block.executions)}Q", *block.executions))
    bench.do(release)
    return 10_000


@case
def run_timeout_of_10000(bench: Bench) -> int:
    bench.create_and_lease(10_000, run_timeout_ms=1_000)
    bench.now_ms += MINUTE_MS
    bench.start_measuring()
    bench.tick_until_idle()
    return 10_000


@case
def session_with_10000_expires(bench: Bench) -> int:
    bench.create_and_lease(MAX_FREE_CREDIT, ttl_ms=1_000)
    bench.now_ms += MINUTE_MS
    bench.start_measuring()
    bench.tick_until_idle()
    return MAX_FREE_CREDIT


@case
def ten_sessions_with_10000_each_expire(bench: Bench) -> int:
    for _ in range(10):
        bench.create_and_lease(MAX_FREE_CREDIT, ttl_ms=1_000)
    bench.now_ms += MINUTE_MS
    bench.start_measuring()
    bench.tick_until_idle()
    return 10 * MAX_FREE_CREDIT


@case
def session_with_10000_is_closed(bench: Bench) -> int:
    session, _ = bench.create_and_lease(MAX_FREE_CREDIT)
    bench.start_measuring()
    bench.do(command_pb2.CloseSession(session=session))
    bench.tick_until_idle()
    return MAX_FREE_CREDIT


@case
def grants_of_10000_never_arrived(bench: Bench) -> int:
    session, _ = bench.create_and_lease(MAX_FREE_CREDIT)
    bench.now_ms += MINUTE_MS
    bench.start_measuring()
    renew = command_pb2.Renew(grant_timeout_ms=5_000)
    renew.sessions.add(session=session, sequence=1)
    bench.do(renew)
    return MAX_FREE_CREDIT


@case
def start_deadlines(bench: Bench) -> int:
    bench.create(
        10_000,
        bench.now_ms,
        every_ms=DAY_MS,
        overlap=job_pb2.OVERLAP_POLICY_QUEUE,
        overlap_limit=10,
        start_deadline_ms=1_000,
    )
    bench.fire_until_idle()
    bench.now_ms += MINUTE_MS
    bench.start_measuring()
    bench.tick_until_idle()
    return 10_000


@case
def replay_dead_letters(bench: Bench) -> int:
    dead_letters = bench.create_dead_letters(limits.REPLAY_MAX_EXECUTIONS)
    bench.start_measuring()
    bench.do(command_pb2.ReplayDeadLetters(executions=struct.pack(f">{len(dead_letters)}Q", *dead_letters)))
    return len(dead_letters)


@case
def cancel_job_with_1000_unfinished(bench: Bench) -> int:
    (job,) = bench.create(1, bench.now_ms, every_ms=MINUTE_MS, overlap=job_pb2.OVERLAP_POLICY_ALLOW)
    for _ in range(1_000):
        bench.do(command_pb2.TriggerJob(job=job))
    bench.start_measuring()
    bench.do(command_pb2.CancelJob(job=job))
    return 1_000


@case
def cancel_job_with_1000_waiting(bench: Bench) -> int:
    (job,) = bench.create(
        1, bench.now_ms, every_ms=MINUTE_MS, overlap=job_pb2.OVERLAP_POLICY_QUEUE, overlap_limit=1_000
    )
    for _ in range(1_000):
        bench.do(command_pb2.TriggerJob(job=job))
    bench.start_measuring()
    bench.do(command_pb2.CancelJob(job=job))
    return 1_000


@case
def delete_job_with_a_long_history(bench: Bench) -> int:
    (job,) = bench.create(1, bench.now_ms, every_ms=MINUTE_MS, overlap=job_pb2.OVERLAP_POLICY_ALLOW)
    session = bench.open_session()
    for _ in range(5_000):
        bench.do(command_pb2.TriggerJob(job=job))
    for block in bench.lease_all(session, 5_000):
        bench.do(ack([block]))
    bench.start_measuring()
    bench.do(command_pb2.DeleteJob(job=job))
    bench.tick_until_idle()
    return 5_000


@case
def reclaim(bench: Bench) -> int:
    _, blocks = bench.create_and_lease(10_000)
    bench.do(ack(blocks))
    bench.now_ms += DAY_MS
    bench.start_measuring()
    done = False
    while not done:
        done = bench.do(command_pb2.Reclaim(limit=1_000, age_ms=MINUTE_MS)).done  # type: ignore[union-attr]
    return 10_000


def cron(bench: Bench, count: int, ticks_ms: Sequence[int]) -> None:
    for first in range(0, count, 10_000):
        create = command_pb2.CreateJobs(profiles=[profile()])
        schedule = command_pb2.Schedule(expression="* * * * *", time_zone="UTC")
        create.schedules.add(schedule=schedule.SerializeToString(), ticks_ms=ticks_ms)
        for _ in range(min(10_000, count - first)):
            create.jobs.add(schedule=1)
        bench.do(create)


@case
def extend_ticks_of_waiting_jobs(bench: Bench) -> int:
    ticks_ms = [START_MS + MINUTE_MS * number for number in range(1, 3)]
    cron(bench, 10_000, ticks_ms)
    for _ in range(3):
        bench.now_ms += MINUTE_MS
        bench.fire_until_idle()
    bench.start_measuring()
    following = [ticks_ms[-1] + MINUTE_MS * number for number in range(1, 65)]
    bench.do(command_pb2.ExtendTicks(schedule=1, after_ms=ticks_ms[-1], ticks_ms=following))
    bench.tick_until_idle()
    return 10_000


@case
def restamp(bench: Bench) -> int:
    ticks_ms = [START_MS + MINUTE_MS * number for number in range(1, 65)]
    cron(bench, 10_000, ticks_ms)
    bench.start_measuring()
    other = [tick_ms + 1_000 for tick_ms in ticks_ms]
    rules = command_pb2.TickRules(time_zone_database="2027a")
    bench.do(
        command_pb2.ReplaceTicks(
            schedule=1, replaced=command_pb2.TickRules(), after_ms=START_MS, ticks_ms=other, rules=rules
        )
    )
    bench.tick_until_idle()
    return 10_000


# The tenant and the concurrency key of each lane of a backlog, by the lane's number.
BACKLOGS: dict[str, Callable[[int], tuple[int, int]]] = {
    "backlog_with_a_key_each": lambda number: (0, number),
    "backlog_with_a_tenant_each": lambda number: (number, number),
    "backlog_of_1000_tenants": lambda number: (number // 1_000, number),
    "backlog_sharing_200_keys": lambda number: divmod(number, 200),
    "backlog_sharing_2000_keys": lambda number: divmod(number, 2_000),
    "backlog_sharing_70000_keys": lambda number: divmod(number, 70_000),
}


def backlog(lane_of: Callable[[int], tuple[int, int]], count: int, bench: Bench) -> int:
    """Builds a backlog, and leases from it: after a restart, beside an unknown handler, and under a tenant's limit."""
    session = bench.open_session()
    bench.do(command_pb2.NameHandlers(session=session, handlers=["bench"]))
    bench.start_measuring()
    for first in range(0, count, FIRE_LIMIT):
        create = command_pb2.CreateJobs()
        for tenant, key in map(lane_of, range(first, min(first + FIRE_LIMIT, count))):
            create.jobs.add(profile=len(create.profiles), due_ms=bench.now_ms)
            create.profiles.append(profile(tenant=f"t{tenant}", concurrency_key=f"k{key}", concurrency_limit=1))
        bench.do(create)
        bench.fire_until_idle()
        bench.measure(bench.machine.commit)
    blocks = [bench.lease(session, 10_000)]
    bench.restart()
    # The old state would not exist in a new process.
    gc.collect()
    bench.create(1, bench.now_ms, handler="mistyped")
    bench.fire_until_idle()
    for _ in range(50):
        blocks.append(bench.lease(session, 10_000))
        bench.do(ack([blocks.pop(0)]))
        bench.measure(bench.machine.commit)
    bench.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_TENANT, name="t0", concurrency=1, weight=1))
    bench.lease(session)
    bench.measure(gc.collect)
    return count


def run(function: Callable[[Bench], int]) -> dict[str, Any]:
    with tempfile.TemporaryDirectory() as directory:
        bench = Bench(Path(directory))
        items = function(bench)
        spent = bench.spent()
        bench.machine.close()
        return {"items": items, **spent}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument(
        "--case", choices=[*CASES, *BACKLOGS], action="append", help="case to run; may be repeated (all)"
    )
    parser.add_argument("--lanes", type=int, default=1_000_000, help="size of each backlog (%(default)s)")
    arguments = parser.parse_args()
    cases = CASES | {name: partial(backlog, lane_of, arguments.lanes) for name, lane_of in BACKLOGS.items()}
    # The garbage collector is set up as in a node.
    gc.freeze()
    gc.set_threshold(20_000)
    print(json.dumps(describe_run()), flush=True)
    longest = 0.0
    for name in arguments.case or cases:
        result = run(cases[name])
        longest = max(longest, result["slice_ms"])
        print(json.dumps({"case": name, **result}), flush=True)
    return 1 if longest > AIM_MS else 0


if __name__ == "__main__":
    sys.exit(main())
