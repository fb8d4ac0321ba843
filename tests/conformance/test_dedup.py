"""The value of a deduplication key is the same for every attempt, whichever language has stored it."""

import contextlib
import itertools
import json

import pytest

from raftsched.client import Client, JobSpec, RetryPolicy
from tests.conformance.rules import rule
from tests.conformance.running import running
from tests.waiting import DEADLINE_S

# Most of these would change if they were written as one kind and read as another.
VALUES = {
    "text": ["", "Zoë", '"quoted"', "9007199254740993"],
    "bytes": ["", "00fbff"],
    "json": ["ch_3Nx", "9007199254740993", "{}", 7, {"a": [True, None]}],
    "record": [{"name": "digest", "data": "fbfffe"}],
}
# A reader's own work would return these, so a key that it fails to find is noticed.
OTHER_VALUE = {"text": "other", "bytes": "01", "json": "other", "record": {"name": "other", "data": "01"}}


@rule("V4")
@pytest.mark.cluster
async def test_every_language_reads_the_dedup_values_of_every_other(programs: dict[str, list[str]], node: str) -> None:
    cases = [(kind, value) for kind, values in VALUES.items() for value in values]

    async def keep(language: str, writer: str, offered: list[tuple[str, object]]) -> list[tuple[str, object]]:
        jobs = await client.create_many(
            JobSpec(
                f"keep.{kind}",
                payload={"key": f"{writer}-{number}", "value": value},
                queue=f"dedup-{language}",
                retry=RetryPolicy(max_attempts=1),
            )
            for number, (kind, value) in enumerate(offered)
        )
        results = [json.loads(await client.wait_result(job, DEADLINE_S)) for job in jobs]
        return [(kind, result["value"]) for (kind, _), result in zip(offered, results, strict=True)]

    async with Client([node], timeout_s=DEADLINE_S) as client, contextlib.AsyncExitStack() as workers:
        for language, command in programs.items():
            await workers.enter_async_context(running([*command, "worker"], [node], QUEUE=f"dedup-{language}"))
            assert await keep(language, language, cases) == cases, language
        for reader, writer in itertools.product(programs, repeat=2):
            found = await keep(reader, writer, [(kind, OTHER_VALUE[kind]) for kind, _ in cases])
            assert found == cases, f"{reader} reads {writer}"
