"""Undecodable or unusual requests: every method returns a typed error, and the server keeps running."""

import random
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest
from google.protobuf.message import Message

from raftsched.api import core_gate
from raftsched.api.server import Service
from raftsched.v1 import worker_pb2, worker_pb2_grpc
from tests.soak import seeds
from tests.unit.api.methods import REQUESTS
from tests.unit.api.support import Api, refused, running_api
from tests.waiting import DEADLINE_S, EXPIRING_S

NOT_OUR_FAULT = {
    grpc.StatusCode.OK,
    grpc.StatusCode.INVALID_ARGUMENT,
    grpc.StatusCode.NOT_FOUND,
    grpc.StatusCode.ALREADY_EXISTS,
    grpc.StatusCode.FAILED_PRECONDITION,
    grpc.StatusCode.UNIMPLEMENTED,
    # A min_index that is not reached within the call's deadline.
    grpc.StatusCode.DEADLINE_EXCEEDED,
}


@pytest.mark.parametrize("method", REQUESTS)
async def test_undecodable_bytes_are_refused(api: Api, method: str, caplog: pytest.LogCaptureFixture) -> None:
    async with refused() as error:
        await api.channel.unary_unary(method)(b"\xff\xff\xff\xff")
    assert (error.code, error.reason) == (grpc.StatusCode.INVALID_ARGUMENT, "PROTOCOL_VIOLATION")
    assert "Traceback" not in caplog.text


@pytest.mark.suite("long")
@pytest.mark.parametrize("seed", seeds(1, 5, first=11))
async def test_no_request_causes_an_internal_error(
    api: Api, seed: int, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    rng = random.Random(seed)
    for method, kind in REQUESTS.items():
        call = api.channel.unary_unary(method)
        for _ in range(12):
            request = strange(kind, rng)
            fields = {field.name for field, _ in request.ListFields()}
            # The node itself ends the wait for a min_index, but only the call's deadline ends a long poll.
            monkeypatch.setattr(core_gate, "MAX_WAIT_S", EXPIRING_S if "read" in fields else DEADLINE_S)
            may_wait = fields & {"timeout", "wait"}
            code = await call(request.SerializeToString(), timeout=0.2 if may_wait else DEADLINE_S).code()
            assert code in NOT_OUR_FAULT, (method, request)
    assert "Traceback" not in caplog.text


def strange(kind: type[Message], rng: random.Random, depth: int = 0) -> Message:
    """Returns a message of this type with some fields set to values that a client might send by mistake."""
    message = kind()
    for field in kind.DESCRIPTOR.fields:
        if rng.random() < 0.4:
            continue
        values = [value_for(field, rng, depth) for _ in range(rng.randint(1, 3))]
        if field.message_type is not None and field.message_type.GetOptions().map_entry:
            getattr(message, field.name)[rng.choice(TEXTS)] = rng.choice(TEXTS)
        elif field.is_repeated:
            getattr(message, field.name).extend(values)
        elif field.message_type is not None:
            getattr(message, field.name).CopyFrom(values[0])
        else:
            setattr(message, field.name, values[0])
    return message


TEXTS = ("", "default", "h", "a b", "ß" * 300, "\x00", "../../etc", "x" * 5_000, "* * * * *", "UTC", "0 0 31 2 *")
NUMBERS = (0, 1, 2, 77, 2**31 - 1)


def value_for(field: Any, rng: random.Random, depth: int) -> Any:
    if field.message_type is not None:
        if depth > 3 or field.message_type.GetOptions().map_entry:
            return None if depth <= 3 else field.message_type._concrete_class()
        return strange(field.message_type._concrete_class, rng, depth + 1)
    if field.enum_type is not None:
        return rng.choice([0, 1, 2, 99])
    if field.cpp_type == field.CPPTYPE_STRING:
        return rng.choice(TEXTS).encode() if field.type == field.TYPE_BYTES else rng.choice(TEXTS)
    if field.cpp_type == field.CPPTYPE_BOOL:
        return rng.random() < 0.5
    if field.cpp_type in (field.CPPTYPE_DOUBLE, field.CPPTYPE_FLOAT):
        return rng.choice([0.0, -1.0, float("nan"), float("inf"), 1e308])
    if field.cpp_type in (field.CPPTYPE_INT64, field.CPPTYPE_INT32):
        return rng.choice([*NUMBERS, -1, -(2**31)])
    return rng.choice(NUMBERS)


class Listener(worker_pb2_grpc.WorkerServiceServicer):
    async def Connect(self, request_iterator: AsyncIterator[worker_pb2.WorkerMessage], context: Any) -> None:
        async for _ in request_iterator:
            await context.write(worker_pb2.ServerMessage())


async def test_a_stream_with_undecodable_bytes_ends_with_a_typed_error(
    tmp_path: Any, caplog: pytest.LogCaptureFixture
) -> None:
    workers = Service(
        "raftsched.v1.WorkerService",
        lambda server: worker_pb2_grpc.add_WorkerServiceServicer_to_server(Listener(), server),
    )
    async with running_api(tmp_path, services=(workers,)) as api:
        call = api.channel.stream_stream("/raftsched.v1.WorkerService/Connect")()
        await call.write(worker_pb2.WorkerMessage().SerializeToString())
        await call.read()
        await call.write(b"\xff\xff\xff\xff")
        async with refused() as error:
            await call.read()
    assert (error.code, error.reason) == (grpc.StatusCode.INVALID_ARGUMENT, "PROTOCOL_VIOLATION")
    assert "Traceback" not in caplog.text
