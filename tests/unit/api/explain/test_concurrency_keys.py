"""Why a job waits although its concurrency key is free: the key is kept for an older job."""

from raftsched.client import JobSpec
from raftsched.client.async_client import Client
from tests.unit.api.support import Api

BEHIND = "for the concurrency key k behind execution 1, which waits"


async def test_why_names_the_older_job_of_the_key_and_what_that_waits_for(api: Api) -> None:
    async with Client([api.address]) as client:
        for queue in ("other", "default"):
            await client.create_many([JobSpec("h", delay=0, queue=queue, concurrency_key="k")])
            api.core.fire()
        assert not api.core.lease(api.core.open_session()).executions
        for why in (await client.explain(2), await client.explain_queue("default")):
            assert why.reason == "NO_WORKER"
            assert BEHIND in why.summary

        other = api.core.open_session("w-2", ("other",))
        await client.pause_queue("other")
        why = await client.explain(2)
        assert why.reason == "QUEUE_PAUSED"
        assert f"{BEHIND} because the queue other" in why.summary

        await client.resume_queue("other")
        assert f"{BEHIND} for a free worker: the queue other" in (await client.explain(2)).summary
        assert "behind" not in (await client.explain(1)).summary

        api.core.lease(other, ("other",))
        assert (await client.explain(2)).reason == "CONCURRENCY_KEY_TAKEN"
