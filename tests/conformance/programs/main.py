"""The suite's program in Python."""

import asyncio
import base64
import contextlib
import json
import os
import sys
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from raftsched.client import (
    ChildFailed,
    Client,
    Context,
    DependencyRule,
    JobFailed,
    JobSpec,
    JobState,
    Node,
    PermanentError,
    RaftschedError,
    ResultRemoved,
    RetryAfter,
    RetryPolicy,
    Snooze,
    SyncClient,
    WaitTimeout,
    Worker,
    current_context,
)
from raftsched.client.threadless import ThreadlessClient

QUEUE = os.environ.get("QUEUE", "conformance")
HANDLERS = {}


class Declined(Exception):
    __module__ = "app"


class PaymentError(Exception):
    pass


class CardDeclined(PaymentError):
    pass


def say(*words: object) -> None:
    os.write(sys.stdout.fileno(), " ".join(map(str, words)).encode() + b"\n")


def handler(function, name=""):
    async def announced(context: Context, payload: bytes) -> object:
        say("begin", context.execution_id)
        return await function(context, payload)

    HANDLERS[name or function.__name__] = announced


@handler
async def echo(_context: Context, payload: bytes) -> bytes:
    return payload


@handler
async def zeros(_context: Context, payload: bytes) -> bytes:
    return bytes(int(payload))


@handler
async def add(context: Context, _payload: bytes) -> dict[str, int]:
    return {"sum": context.json()["a"] + context.json()["b"]}


@handler
async def describe(context: Context, _payload: bytes) -> str:
    return f"{context.idempotency_key} {context.attempt} {context.token}"


@handler
async def tenant(context: Context, _payload: bytes) -> str:
    return context.tenant


@handler
async def need(_context: Context, _payload: bytes) -> None:
    await asyncio.to_thread(os.stat, os.environ["NEEDS"])


@handler
async def sleep(_context: Context, payload: bytes) -> None:
    await asyncio.sleep(int(payload) / 1000)


@handler
async def hold(context: Context, payload: bytes) -> None:
    context.progress(3, total=10, message="holding")
    try:
        while not await asyncio.to_thread(Path(payload.decode()).exists):  # noqa: ASYNC110 - another process makes it
            await asyncio.sleep(0.02)
    except asyncio.CancelledError:
        say("stopped", context.execution_id, context.stop_reason)
        raise


@handler
async def fail(_context: Context, payload: bytes) -> None:
    if payload == b"odd":
        cause = Declined("declined")
        cause.headers = {"authorization": "a-secret"}
        raise RuntimeError("declined, and wrapped") from cause
    raise {
        b"derived": CardDeclined("declined"),
        b"leak": Declined(f"declined: {os.environ.get('RAFTSCHED_TOKEN')}"),
        b"url": Declined("declined: postgres://shop:k3Jd8sPq@db/shop"),
        b"plain": Declined("declined"),
        b"permanent": PermanentError("declined"),
        b"later": RetryAfter(90, "declined"),
        b"snooze": Snooze(60),
        b"crash": TypeError("declined \ud800"),
    }[payload]


@handler
async def resume(context: Context, _payload: bytes) -> object:
    if context.last_progress is not None:
        return context.last_progress.value
    context.progress({"cursor": 7})
    raise RetryAfter(0)


@handler
async def follow(context: Context, payload: bytes) -> bytes:
    return await context.aget_upstream_result(payload.decode()) + b"!"


@handler
async def once(context: Context, _payload: bytes) -> bytes:
    order = context.json()
    async with context.dedup(order["key"]) as claim:
        if not claim.done:
            say("effect", claim.key)
            await asyncio.sleep(order["ms"] / 1000)
            claim.result = f"python/{context.token}".encode()
    say("saw", claim.key, claim.result.decode())
    if context.attempt <= order["failures"]:
        raise RetryAfter(0)
    return claim.result


@handler
async def compute(_context: Context, payload: bytes) -> None:
    # A long computation first lets all slots fill, so that their handlers wake together.
    await asyncio.sleep(0.1 if int(payload) >= 100 else 0)
    end_s = time.monotonic() + int(payload) / 1000
    while time.monotonic() < end_s:
        pass


@handler
async def block(_context: Context, payload: bytes) -> None:
    block_until_exists(Path(payload.decode()))


def block_until_exists(path: Path) -> None:
    while not path.exists():
        time.sleep(0.02)


@handler
async def hang(_context: Context, _payload: bytes) -> None:
    while True:
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Event().wait()


@handler
async def linger(_context: Context, payload: bytes) -> None:
    while not Path(payload.decode()).exists():  # noqa: ASYNC240 - an await here could be cancelled
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(0.02)


async def write(context: Context, _payload: bytes) -> None:
    order = context.json()
    for part in order["parts"]:
        sys.stderr.write(part)
    say("wrote", context.execution_id)
    while order["gate"] and not Path(order["gate"]).exists():  # noqa: ASYNC240 - an await here could be cancelled
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(0.02)
    sys.stderr.write(order["last"])
    if order["then"] != "return":
        raise Snooze(60) if order["then"] == "snooze" else Declined("declined")


handler(write)
handler(write, "write.keep")


@handler
async def long(context: Context, _payload: bytes) -> int:
    order = context.json()
    stops = context.last_progress.value if context.last_progress else 0
    if stops == order["stops"]:
        return stops
    context.progress(stops)
    try:
        await context.draining.await_()
        say("draining", context.execution_id)
        if order["then"] != "yield":
            await asyncio.Event().wait()
    except asyncio.CancelledError:
        say("stopped", context.execution_id, context.stop_reason)
        await asyncio.sleep(0.05)
    context.progress(stops + 1)
    if order["then"] == "return":
        return stops + 1
    raise {"yield": Snooze(0.001), "snooze": Snooze(60), "raise": PermanentError("stopped")}[order["then"]]


@handler
async def consume(_context: Context, payload: bytes) -> bytes:
    assert type(payload) is bytes, "only bytes are safe from changes"
    return payload


@handler
async def flow(context: Context, _payload: bytes) -> list[str]:
    return await FlowRun(context).run(context.json()["script"])


class FlowRun:
    """Has a method for each action."""

    def __init__(self, context: Context) -> None:
        self.context = context
        self.notes: list[str] = []

    async def run(self, script: list[dict]) -> list[str]:
        for action in script:
            try:
                await getattr(self, action["do"])(action)
            except BaseException as error:
                if not action.get("catch"):
                    raise
                self.notes.append({WaitTimeout: "timeout", ChildFailed: "child failed"}.get(type(error), "caught"))
        return self.notes

    async def note(self, action: dict) -> None:
        self.notes.append(action["name"])

    async def fail(self, _action: dict) -> None:
        raise PermanentError("declined")

    async def retry(self, _action: dict) -> None:
        if self.context.attempt == 1:
            raise RetryAfter(0)

    async def spawn(self, action: dict) -> None:
        self.children = await self.context.aspawn(specs_of(action), key=action["name"])
        self.notes.append(str(len(self.children)))

    async def wait(self, action: dict) -> None:
        await self.context.await_(fail_fast="fast" in action)

    async def signal(self, action: dict) -> None:
        timeout = action["ms"] / 1000 if "ms" in action else None
        self.notes.append(await self.context.await_(signal=action["name"], timeout=timeout))

    async def results(self, _action: dict) -> None:
        async for notes in self.children.aresults():
            self.notes += notes

    async def failed(self, _action: dict) -> None:
        self.notes += [f"{child.position} {brief(child.error)}" async for child in await self.children.afailed()]

    async def cancel(self, _action: dict) -> None:
        await self.children.acancel()

    async def step(self, action: dict) -> None:
        async def work() -> str:
            say("effect", action["name"])
            await self.run(action.get("each", []))
            return action["name"]

        self.notes.append(await self.context.astep(action["name"], work))

    async def send(self, action: dict) -> None:
        async with Client() as client:
            await client.signal(int(action["job"]), action["name"], action["name"] + "!")

    async def drain(self, _action: dict) -> None:
        say("effect drain")
        await self.context.draining.await_()

    async def workflow(self, action: dict) -> None:
        first, second = specs_of(action)
        steps = [Node("first", first), Node("second", second, depends_on=["first"], rule=DependencyRule.ANY_FAILED)]
        async with Client() as client:
            self.notes.append(str((await client.create_workflow(steps)).job_ids["second"]))

    async def upstreams(self, _action: dict) -> None:
        self.notes += [f"{upstream.node} {brief(upstream.error)}" for upstream in self.context.upstreams]


def specs_of(action: dict) -> Iterator[JobSpec]:
    say("effect", action["name"])
    for child in action.get("each", []):
        yield JobSpec("flow", payload={"script": [child], "pad": "x" * action.get("pad", 0)}, queue=QUEUE)
    if "breaks" in action:
        raise OSError("the list has broken")


def brief(error: str) -> str:
    return "declined" if "declined" in error else error


def to_native(kind: str, value: Any) -> Any:
    if kind == "record":
        return value | {"data": base64.b64encode(bytes.fromhex(value["data"])).decode()}
    return bytes.fromhex(value) if kind == "bytes" else value


def to_notation(kind: str, stored: bytes) -> dict[str, Any]:
    """Decodes what the SDK passes to a plain handler or returns to a plain client, which is always the stored bytes."""
    if kind in ("bytes", "text"):
        return {"value": stored.hex() if kind == "bytes" else stored.decode()}
    value = json.loads(stored or b"null")
    return {"value": value | {"data": base64.urlsafe_b64decode(value["data"]).hex()} if kind == "record" else value}


def read_value(client: SyncClient, job_id: int, kind: str) -> dict[str, Any]:
    if kind in ("bytes", "record"):
        return to_notation(kind, client.wait_value(job_id, bytes))
    return {"value": client.wait_value(job_id, str if kind == "text" else object)}


def add_value_handlers(kind: str) -> None:
    async def take(_context: Context, payload: bytes) -> object:
        return to_notation(kind, payload)

    async def give(context: Context, _payload: bytes) -> object:
        return to_native(kind, context.json()["value"])

    async def keep(context: Context, _payload: bytes) -> object:
        order = context.json()
        async with context.dedup(order["key"]) as claim:
            if claim.done:
                return to_notation(kind, claim.result)
            claim.result = json.dumps(order["value"]) if kind == "json" else to_native(kind, order["value"])
        return {"value": order["value"]}

    for function in (take, give, keep):
        handler(function, f"{function.__name__}.{kind}")


async def limited(how: str) -> None:
    context = current_context()
    say("begin", context.execution_id)
    if how == "hang":
        await asyncio.Future()
    elif how == "linger":
        try:
            await asyncio.Future()
        finally:
            await asyncio.sleep(1)
            say("end", context.execution_id)
    elif how == "wait":
        await context.await_(signal="never")
    elif how == "step" and context.attempt > 1:
        await context.astep("a", str)
    if how == "snooze":
        raise Snooze(0)
    if how != "succeed":
        raise RetryAfter(0, "declined") from (Declined() if how == "declined" else PaymentError())


def add_limited_tasks(app: Worker) -> None:
    picky = RetryPolicy(max_attempts=2, non_retryable_errors=("app.Declined",))
    app.task(name="limited", retry=picky)(limited)
    app.task(name="limited.once", at_most_once=True)(limited)
    app.task(name="limited.timed", run_timeout=0.3, retry=RetryPolicy(max_attempts=1))(limited)


def worker(*_unused: str) -> None:
    options = {"grace": int(os.environ.get("GRACE_MS", "60000")) / 1000}
    if slots := int(os.environ.get("SLOTS", "4")):
        options["concurrency"] = slots
    if "STUCK_AFTER_MS" in os.environ:
        options["stuck_after"] = int(os.environ["STUCK_AFTER_MS"]) / 1000
    app = Worker(queues=[QUEUE], namespace=os.environ.get("NAMESPACE", "default"), **options)

    @handler
    async def register(_context: Context, _payload: bytes) -> str:
        app.handler("late")(HANDLERS["echo"])
        return "accepted"

    if "TYPED" in os.environ:
        del HANDLERS["add"]

        @app.task(name="add", queue=QUEUE)
        async def typed_add(a: int, b: int) -> dict[str, int]:
            return {"sum": a + b}

    add_limited_tasks(app)
    for kind in ("text", "bytes", "json", "record"):
        add_value_handlers(kind)
    for name, function in HANDLERS.items():
        app.handler(name, keep_success_output=name == "write.keep")(function)
    app.run()


def new_client(timeout_ms: str) -> SyncClient:
    client = SyncClient(timeout_s=int(timeout_ms) / 1000)
    return ThreadlessClient.like(client) if "AS_TASK" in os.environ else client


def create(name: str, timeout_ms: str) -> None:
    with new_client(timeout_ms) as client:
        job = client.create("echo", name=name, cron="0 0 1 1 *")
        say(job.id, client.get(job.id).name)


def wait(job_id: str) -> None:
    with SyncClient() as client:
        try:
            say(client.wait_result(int(job_id)).decode())
        except ResultRemoved:
            say("removed")


def list_jobs() -> None:
    with SyncClient() as client:
        for job in client.list():
            say(job.id)


def calls(timeout_ms: str) -> None:
    with new_client(timeout_ms) as client:
        for order in map(json.loads, sys.stdin):
            try:
                if "send" in order:
                    payload = to_native(order["kind"], order["value"])
                    say(client.create(order["send"], queue=order["queue"], payload=payload).id)
                else:
                    say(json.dumps(read_value(client, int(order["read"]), order["kind"])))
            except RaftschedError as error:
                say_error(error)


def misspell(where: str) -> None:
    if where == "job":
        with SyncClient() as client:
            client.create("echo", colour="red")
    else:
        {"client": Client, "worker": Worker}[where](colour="red")
    say("accepted")


def tour(namespace: str) -> None:
    with SyncClient(namespace=namespace) as client:
        first = client.create("add", queue=QUEUE, payload={"a": 2, "b": 3}, request_id=namespace)
        say("sum", json.loads(client.wait_result(first))["sum"])
        again = client.create("add", queue=QUEUE, payload={"a": 2, "b": 3}, request_id=namespace)
        say("same", json.dumps(again.id == first.id))

        steps = [
            Node("first", JobSpec("echo", payload="hi", queue=QUEUE)),
            Node("second", JobSpec("follow", payload="first", queue=QUEUE), depends_on=["first"]),
        ]
        say("workflow", client.wait_result(client.create_workflow(steps).job_ids["second"]).decode())

        twice = RetryPolicy(max_attempts=2, initial_backoff=0.001)
        failing = client.create("fail", queue=QUEUE, payload="plain", retry=twice)
        try:
            client.wait_result(failing)
        except JobFailed:
            say("failed true", client.get(failing.id).last_run.attempt)

        hourly = client.create("echo", queue=QUEUE, every=3600, run_timeout=60)
        say("every", hourly.every.seconds, hourly.run_timeout.seconds)
        say("paused", client.pause(hourly.id, "holiday").pause_note)
        say("cancelled", json.dumps(client.cancel(hourly.id).state is JobState.CANCELLED))

        client.create_many([JobSpec("later", delay=3600)] * 120)
        say("listed", len(list(client.list(namespace=namespace, handler="later"))))
        with contextlib.closing(client.watch()) as feed:
            say("watched", json.dumps(next(feed).index > 0))
        client.create("no handler")


def keys(namespace: str) -> None:
    def hold(text: str, **options: Any) -> JobSpec:
        return JobSpec("hold", queue="keys", payload=text, **{"key": text[0], **options})

    def send(text: str, **options: Any) -> None:
        job = client.create_spec(hold(text, **options))
        say(job.id, json.dumps(job.merged))

    with SyncClient(namespace=namespace) as client:
        send("a1", delay=60)
        send("a2", delay=3600, max_delay=3600, concurrency_key="host", concurrency_rate_per_s=2.5)
        send("other", key="a", if_waiting="keep")
        send("running", if_running="skip")
        say(*client.create_many([hold("b1"), hold("c1"), hold("b2")]))
        say(list(client.cancel_by_key("hold", "c", tenant="other")))
        say(list(client.cancel_by_key("hold", "c")))
        send("empty", key="")


def schedules(namespace: str, start: str) -> None:
    app = Worker(namespace=namespace)

    @app.task(name="add", queue=namespace)
    def add(a: int, b: int) -> None: ...

    first = datetime.fromtimestamp(int(start), UTC)
    fortnightly: dict[str, Any] = {"every": timedelta(days=14), "time_zone": "Europe/Berlin", "start": first}

    def save(paused: bool | None = None) -> None:
        next_run = add.recurring("user-7/a", paused=paused, **fortnightly).schedule(2, 3)
        say(int(next_run.timestamp()) if next_run else "none")

    def save_many(timings: dict[str, dict[str, Any]]) -> None:
        app.schedule_many(add.recurring(name, **timing).prepare(2, 3) for name, timing in timings.items())

    save()
    say(json.dumps(add.resume("user-7/a")), json.dumps(add.resume("unknown")))
    save()
    say(json.dumps(add.pause("user-7/a")))
    save(paused=False)
    yearly, now = {"cron": "@yearly"}, {"run_at": datetime.now(UTC)}
    save_many({"user-7/b": yearly, "user-7/c": {"every": 3600}, "user-70/a": fortnightly, "now": now})
    say(*(one.job.name for one in add.schedules("user-7/")))
    say(json.dumps(add.unschedule("user-7/b")), json.dumps(add.unschedule("user-7/b")))
    say(add.unschedule_all("user-7/"))
    try:
        save_many({"good": yearly, "bad": yearly | {"time_zone": "Mars"}})
    except RaftschedError as error:
        say_error(error)
    add.unschedule_all("user-7")


def fax(queue: str, path: str) -> None:
    with SyncClient() as client:
        say(client.create("hold", queue=queue, payload=path, at_most_once=True, at_most_once_grace=600, fifo=True).id)


def say_error(error: RaftschedError) -> None:
    say("error", error.reason, error.field or "")


COMMANDS = {command.__name__: command for command in (worker, create, wait, calls, misspell, tour, keys, fax)}
COMMANDS |= {"list": list_jobs, "schedules": schedules}

if __name__ == "__main__":
    try:
        COMMANDS[sys.argv[1]](*sys.argv[2:])
    except RaftschedError as error:
        say_error(error)
        sys.exit(str(error))
