"""Runs the worker of an example with children: `python -m tests.cluster.interrupted_examples EXAMPLE WORKER_NAME`.

A worker named "doomed-…" hangs in the middle of the flow, and creates the file HANGING, so that a test can inject
its fault at a known place. Every other worker sees a source that has changed since.
"""

import asyncio
import os
import sys
import threading
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

from examples import mail_intake, staged_import
from raftsched.client import Context
from raftsched.client.attempt import family

remote_objects = staged_import.remote_objects


def hang_in_the_second_child(context: Context) -> Iterator[None]:
    if context.json().get("name") == "contract.pdf":
        Path(os.environ["HANGING"]).touch()
        threading.Event().wait()
    yield


async def hang_in_the_second_spawn(kind: str) -> AsyncIterator[int]:
    async for number in remote_objects(kind):
        if (kind, number) == ("issues", 150):
            await asyncio.to_thread(Path(os.environ["HANGING"]).touch)
            await asyncio.Event().wait()
        yield number


if __name__ == "__main__":
    app = {"mail_intake": mail_intake.app, "staged_import": staged_import.app}[sys.argv[1]]
    app.name = sys.argv[2]
    family.PAGE_JOBS = 64
    if app.name.startswith("doomed"):
        mail_intake.app.middleware(hang_in_the_second_child)
        staged_import.remote_objects = hang_in_the_second_spawn
    else:
        mail_intake.MAILBOX[1].append("setup.exe")
        staged_import.STAGES.update(labels=25, issues=100)
    app.run()
