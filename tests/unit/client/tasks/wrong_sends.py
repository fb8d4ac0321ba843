"""Mistakes with tasks that mypy must report, and types that it must infer. This file is only type-checked."""

from dataclasses import dataclass
from typing import assert_type

from raftsched.client import Context, Retention, RetryPolicy, Sent, Worker

app = Worker(grace=5)


@dataclass
class Signup:
    email: str


@app.task(retry=RetryPolicy(initial_backoff=2), run_timeout=30, retention=Retention(max_age=60))
def welcome(user: Signup, *, loud: bool = False) -> int:
    return len(user.email) + loud


@app.task
async def fetch(url: str) -> bytes:
    return url.encode()


@app.task(tenant=lambda user: user.email, concurrency_key=lambda user: user.email)
def export(user: Signup) -> int:
    return len(user.email)


def year_of(user: Signup) -> int:
    return len(user.email)


async def right(user: Signup) -> None:
    assert_type(welcome(user), int)
    assert_type(export.using(tenant=lambda user: user.email, concurrency_key="a").send(user).result(), int)
    assert_type(await fetch("a"), bytes)
    assert_type(welcome.send(user, loud=True).result(), int)
    assert_type(await (await fetch.using(delay=3).asend("a")).aresult(), bytes)
    assert_type(app.send_many(welcome.prepare(one) for one in [user]), list[Sent[int]])


async def wrong(user: Signup) -> None:
    welcome.send("ada")  # type: ignore[arg-type]
    welcome.send()  # type: ignore[call-arg]
    welcome.send(user, delay=3)  # type: ignore[call-arg]
    welcome.using(delay=3).send(user, loud="yes")  # type: ignore[arg-type]
    export.using(tenant=year_of)  # type: ignore[arg-type]
    export.using(concurrency_key=year_of)  # type: ignore[arg-type]
    welcome.using(cron="@daily")  # type: ignore[call-arg]
    welcome.recurring("ada", cron="@daily").schedule("ada")  # type: ignore[arg-type]
    welcome.recurring("ada", delay=3)  # type: ignore[call-arg]
    await fetch.recurring("a", every=60).aschedule()  # type: ignore[call-arg]
    welcome.prepare(3)  # type: ignore[arg-type]
    await fetch.asend(b"a")  # type: ignore[arg-type]
    fetch.send("a").result().email  # type: ignore[attr-defined]  # noqa: B018
    app.task(run_timeout="30s")  # type: ignore[call-overload]
    app.send_many([user])  # type: ignore[arg-type]


async def children(ctx: Context, user: Signup) -> None:
    assert_type(sum(ctx.spawn(welcome.prepare(one) for one in [user]).results()), int)
    assert_type(await anext((await ctx.aspawn([fetch.prepare("a")])).aresults()), bytes)
    assert_type(ctx.step("welcome", welcome, user, loud=True), int)
    assert_type(await ctx.astep("fetch", fetch, "a"), bytes)
    ctx.step("welcome", welcome, "ada")  # type: ignore[arg-type]
    ctx.spawn(welcome.prepare(user))  # type: ignore[call-overload]
