"""An application whose handlers send jobs from every kind of child process."""

import multiprocessing
import os
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor

from raftsched import App

app = App([f"127.0.0.1:{os.environ['UNUSED_PORT']}"])
# It has a task of the same name, but is not the worker's App.
other = App(namespace="other")


@app.task(name="senders.leaf", queue="unserved")
def leaf() -> None: ...


other.task(name="senders.leaf")(lambda: None)


def send() -> list[int]:
    assert other.namespace == "other"
    return [leaf.using(delay=3_600).send().job_id, app.client.create("senders.leaf", delay=3_600).id]


def in_pool(method: str, function: Callable[[], list[int]] = send) -> list[int]:
    with ProcessPoolExecutor(1, multiprocessing.get_context(method)) as pool:
        return pool.submit(function).result()


@app.task(name="senders.thread")
def thread(method: str) -> list[int]:
    return in_pool(method) if method else send()


@app.task(name="senders.process", process=True)
def process(method: str) -> list[int]:
    return in_pool(method) if method else send()
