"""An import in stages: a job for each object, each stage after the one before it, and an approval at the end.

Cancelling the job of `import_project` cancels the whole import.
"""

import asyncio
import uuid
from collections.abc import AsyncIterator

from raftsched import App, Client, current_context

app = App(queues=["imports"])

# The number of objects of each kind at the source. A comment needs its issue, and an issue needs its labels.
STAGES = {"labels": 20, "issues": 180, "comments": 400}
PAGE_SIZE = 100


async def create_project() -> uuid.UUID:
    return uuid.uuid4()


async def remote_objects(kind: str) -> AsyncIterator[int]:
    """Stands for a remote API that lists its objects in pages."""
    for first in range(0, STAGES[kind], PAGE_SIZE):
        for number in range(first, min(first + PAGE_SIZE, STAGES[kind])):
            yield number


@app.task
async def import_object(project: uuid.UUID, kind: str, number: int) -> str:
    return f"{project}/{kind}/{number}"


@app.task
async def import_project() -> str:
    ctx = current_context()
    # The handler starts again after each wait. Without the step, each run would create another project.
    project = await ctx.astep("project", create_project)
    imported = 0
    for kind in STAGES:
        calls = (import_object.prepare(project, kind, number) async for number in remote_objects(kind))
        stage = await ctx.aspawn(calls, key=kind)
        # A failed object raises ChildFailed here. A replay of this job then repeats only the failed objects.
        await ctx.await_()
        imported += len(stage)
    reviewer = await ctx.await_(signal="approved")
    return f"{imported} objects, approved by {reviewer}"


async def main() -> None:
    worker = asyncio.create_task(app.serve())
    sent = await import_project.asend()
    async with Client() as client:
        # The signal is kept until the job waits for it.
        await client.signal(sent.job_id, "approved", "Ada")
    print(await sent.aresult())
    app.stop()
    await worker


if __name__ == "__main__":
    asyncio.run(main())

# Output:
# 600 objects, approved by Ada
