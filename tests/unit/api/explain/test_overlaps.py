"""Explanations of executions that wait so that their job does not run beside itself."""

from raftsched.internal.v1 import command_pb2
from raftsched.model.retry import RUN_TIMEOUT_CLASS
from tests.unit.api.explain.support import checked
from tests.unit.api.harness import Harness


async def test_why_names_what_a_replay_or_a_retry_waits_for(harness: Harness) -> None:
    """Follows the replays of one job through three waits. Each wait begins in the state that the previous one left."""
    client, core, dead = harness.client, harness.core, []
    job = await harness.create(cron="0 0 1 1 *")
    for _ in range(3):
        await client.trigger(job)
        core.fail(leased := harness.lease_after())
        dead += leased.executions

    # 1. Three dead letters are replayed at once. The last replay waits for the two before it.
    first, _, last = await client.replay(dead)
    found = await client.explain_execution(last)
    checked(found, "OVERLAP", f"waits, behind 1 more, for the end of execution {first}")
    assert "overlap policy" in (await client.get_execution(last)).wait_reason

    # 2. The first replay times out, but its handler keeps running. Its retry waits for that handler, past the backoff.
    leased, fail = harness.lease_after(), command_pb2.Fail()
    fail.failures.add(token=leased.token, execution=first, error_classes=[RUN_TIMEOUT_CLASS], still_runs=True)
    core.apply(command_pb2.Command(fail=fail))
    harness.fire_after(seconds=5)
    checked(await client.explain_execution(first), "OVERLAP", "the timed-out handler of its last attempt")
    assert (await client.get_execution(first)).retry_time is None

    # 3. The first replay is cancelled. Its handler has still not stopped, so the last replay now waits for the handler.
    await client.cancel_execution(first)
    found = checked(await client.explain_execution(last), "OVERLAP", f"handler of execution {first} to stop")
    assert "at most until" in found.remedy
