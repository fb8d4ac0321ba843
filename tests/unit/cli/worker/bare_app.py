"""An application without a named handler, which sends jobs from a process pool."""

import multiprocessing
import os

from raftsched import App, Context

app = App([f"127.0.0.1:{os.environ['UNUSED_PORT']}"])


def send() -> list[int]:
    return [app.client.create("senders.leaf", delay=3_600).id]


@app.fallback
def any_job(_: Context) -> list[int]:
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        return pool.apply(send)
