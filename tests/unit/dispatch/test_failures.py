"""A stream's failures are grouped into blocks, and summarized in the node's log."""

import logging

import pytest

from raftsched.dispatch import failure_log
from raftsched.dispatch.worker_messages import FAILED_AT_ONCE, fail_commands
from raftsched.dispatch.worker_stream import WorkerStream
from raftsched.model.errors import ProtocolViolation
from raftsched.v1 import worker_pb2
from tests.unit.dispatch.stream_support import SETTINGS, Setup


def failed(count: int) -> worker_pb2.Fail:
    return worker_pb2.Fail(
        failures=[{"execution_id": one, "error": f"job {one}\nframes", "error_class": "Down"} for one in range(count)]
    )


async def test_the_log_sums_up_a_flood(caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failure_log, "PERIOD_S", 3_600)
    caplog.set_level(logging.INFO, failure_log.logger.name)
    setup = Setup()
    await setup.connect()
    other = WorkerStream(setup.core, setup.hub, SETTINGS)
    for stream in (setup.stream, other, setup.stream):
        await stream.handle(worker_pb2.WorkerMessage(fail=failed(15)))
    setup.stream.closed()
    *shown, summary = [vars(record) for record in caplog.records if record.name == failure_log.logger.name]
    assert len(shown) == failure_log.IN_FULL
    assert (summary["count"], summary["classes"], summary["error"]) == (25, {"Down": 25}, "job 14")


def test_a_large_message_is_cut_into_blocks_and_a_bad_field_is_named() -> None:
    message = failed(FAILED_AT_ONCE + 5)
    parts = [(len(command.fail.blocks), ops) for command, ops in fail_commands(message)]
    assert parts == [(1, FAILED_AT_ONCE), (1, 5)]
    message.failures[FAILED_AT_ONCE].retry_after_ms = -1
    with pytest.raises(ProtocolViolation) as refused:
        fail_commands(message)
    assert refused.value.field == f"fail.failures[{FAILED_AT_ONCE}].retry_after_ms"


def test_a_message_that_names_an_execution_twice_keeps_its_order() -> None:
    message = failed(2)
    message.failures.add(execution_id=0, permanent=True)
    ((command, _),) = fail_commands(message)
    assert [failure.execution for failure in command.fail.failures] == [0, 1, 0]
