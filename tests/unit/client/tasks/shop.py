"""Types, tasks, middleware and hooks that a handler's process can import."""

import asyncio
import os
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from uuid import UUID

from raftsched.client import Context, Worker, current_context

app = Worker()
# The trace of the middleware and hooks that have run in this process.
trace: list[str] = []


@dataclass(frozen=True)
class Signup:
    id: UUID
    born: date


@dataclass(frozen=True)
class Receipt:
    total: Decimal
    age: int
    job_id: int


ADA = Signup(UUID(int=7), date(1815, 12, 10))


def place() -> str:
    return f"{os.getpid()}/{threading.get_ident()}"


def _receipt(user: Signup, price: Decimal) -> Receipt:
    return Receipt(price * user.id.int, 2000 - user.born.year, current_context().job_id)


@app.task
def in_thread(user: Signup, price: Decimal = Decimal("0.10")) -> Receipt:
    return _receipt(user, price)


@app.task(process=True)
def in_process(user: Signup, price: Decimal = Decimal("0.10")) -> Receipt:
    return _receipt(user, price)


@app.task(queue="other")
async def on_loop(user: Signup, price: Decimal = Decimal("0.10")) -> Receipt:
    await asyncio.sleep(0)
    return _receipt(user, price)


@app.task(process=True)
def send_another() -> int:
    return in_thread.send(ADA).job_id


def outer(_context: Context) -> Iterator[None]:
    trace.append(f"outer at {place()}")
    yield


def inner(context: Context) -> Iterator[None]:
    trace.append(f"inner at {place()}")
    try:
        yield
    except KeyError as error:
        raise ValueError(f"{context.handler} lacks {error}") from None


def record_process_start() -> None:
    trace.append("prepared")


def failing_hook() -> None:
    raise OSError("no database")


def return_trace(_context: Context, payload: bytes) -> list[str]:
    if payload:
        raise KeyError(payload.decode())
    return [entry.replace(place(), "the same place") for entry in trace]


async def return_trace_async(context: Context, payload: bytes) -> list[str]:
    await asyncio.sleep(0)
    return return_trace(context, payload)
