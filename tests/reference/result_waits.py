"""Checks rule 15: WaitForResults reports an end exactly when polling finds one, and an event announces each end."""

from collections.abc import Iterator

from raftsched.api.executions.long_polls import MAX_IDS
from raftsched.api.executions.result_waits import IGNORED_EVENTS
from raftsched.client.calls.waiting import never_runs
from raftsched.state.queries.feed import FeedFilter, read_batch
from raftsched.v1.execution_pb2 import WaitForResultsRequest
from tests.reference.world import Seen, Step, World


def waits_end_as_polls_do(world: World, _step: Step) -> Iterator[str]:
    before = world.before
    # As in the node, a key is an execution's id or the negated id of a job.
    known = (*before.executions, *(-job for job in before.jobs))
    if not (awaited := [key for key in known if not _has_ended(before, key)][:MAX_IDS]):
        return
    request = WaitForResultsRequest(
        job_ids=[-key for key in awaited if key < 0], execution_ids=[key for key in awaited if key > 0]
    )
    outcomes = world.call("executions", "WaitForResults", request).outcomes
    ended = {-one.job_id or one.execution_id for one in outcomes if one.ended}
    if wrong := ended ^ {key for key in awaited if _has_ended(world.seen, key)}:
        yield f"a wait and a poll disagree about {wrong}"
    with world.node.store.read() as view:
        events = read_batch(view, before.index, FeedFilter()).events
    for ids in (ids for event in events if event.type not in IGNORED_EVENTS for ids in event.ids):
        for offset in range(ids.count):
            ended -= {-ids.job_id - offset, ids.execution_id and ids.execution_id + offset}
    if silent := ended - {-job.id for job in before.jobs.values() if job.awaits_replay}:
        yield f"no event wakes the waits for {silent}"


def _has_ended(seen: Seen, key: int) -> bool:
    if key > 0:
        return key not in seen.executions or seen.executions[key].state in ("SUCCEEDED", "DEAD_LETTER", "CANCELLED")
    job = seen.jobs.get(-key)
    return job is None or (_has_ended(seen, job.last_execution_id) if job.last_execution_id else never_runs(job))
