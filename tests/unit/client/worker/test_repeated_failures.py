"""In a flood of failures, the cluster gets every error text, but the worker's log is rate-limited."""

import json
import logging
import traceback

import pytest

from raftsched.client import Context, Worker
from raftsched.client.messages.failure_reports import PlainFailure, describe
from raftsched.client.worker import logs, runners
from raftsched.client.worker.logs import MAX_KINDS, MAX_PER_KIND, MAX_REPEATS, OTHERS, LogRateLimiter, console_handler
from raftsched.common.logs import event_formatter
from raftsched.model.limits import HOUR_MS
from tests.unit.client.scripted_cluster import ScriptedCluster, serving


def timeless_cluster() -> ScriptedCluster:
    """Has no heartbeats during a test, so it never takes a slow lease back, which would repeat a failure."""
    return ScriptedCluster(ttl_ms=4 * HOUR_MS, heartbeat_ms=HOUR_MS)


@pytest.mark.parametrize(("level", "in_full"), [(logging.INFO, MAX_PER_KIND), (logging.DEBUG, 50)])
async def test_the_log_summarizes_repeats_and_still_shows_a_different_error(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch, level: int, in_full: int
) -> None:
    monkeypatch.setattr(logs, "PERIOD_S", 3_600)
    caplog.set_level(level, runners.logger.name)
    async with timeless_cluster() as cluster:
        worker = Worker(cluster.addresses, concurrency=1)

        @worker.handler("send")
        async def send(_context: Context, payload: bytes) -> None:
            if int(payload) < 50:
                raise ConnectionError(f"no response for {int(payload)}")
            raise KeyError(0)

        entries = [cluster.add("send", payload=b"%d" % number)[0] for number in range(51)]
        async with serving(worker):
            await cluster.until(lambda: cluster.states(entries) == {"FAILED"})
    assert caplog.text.count("handler failed: ConnectionError") == in_full
    assert caplog.text.count("handler failed: KeyError") == 1
    summary = "30 more failures of send with ConnectionError; the last: ConnectionError: no response for "
    assert (summary in caplog.text) == (level == logging.INFO)
    errors = {failure.error for message in cluster.all_messages("fail") for failure in message.failures}
    assert len(errors) == 51
    assert all(f"raise {error.partition(':')[0]}(" in error for error in errors)


@pytest.mark.parametrize(
    "formatter", [logging.Formatter(logging.BASIC_FORMAT), console_handler().formatter, event_formatter("text")]
)
@pytest.mark.parametrize("is_plain", [False, True])
async def test_an_error_can_neither_command_the_terminal_nor_forge_a_record(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch, formatter: logging.Formatter, is_plain: bool
) -> None:
    monkeypatch.setattr(logs, "MAX_PER_KIND", 1)
    monkeypatch.setattr(caplog.handler, "formatter", formatter)
    async with timeless_cluster() as cluster:
        worker = Worker(cluster.addresses, concurrency=1)

        @worker.handler("send")
        async def send(_context: Context, payload: bytes) -> None:
            (cause := OSError(payload.decode())).add_note(f"a note\n\n {payload.decode()}")
            raise (PlainFailure if is_plain else ValueError)(payload.decode()) from cause

        entries = cluster.add("send", 2, payload="\x1b[2J\rno such user\nERROR forged \x9b\u202e\u2028\u2029".encode())
        async with serving(worker):
            await cluster.until(lambda: cluster.states(entries) == {"FAILED"})
    text = caplog.handler.stream.getvalue()
    assert "\\x1b[2J\\rno such user\n    ERROR forged \\x9b\\u202e\\u2028\\u2029" in text
    assert "1 more failures" in text
    assert not {*"\x1b\r\x9b\u202e\u2028\u2029"} & {*text}
    assert "\nERROR forged" not in text
    if not is_plain:
        assert "following exception:\n\nTraceback (most recent call last):\n  File " in text
        assert [type(record.exc_info[1]) for record in caplog.records if record.exc_info] == [ValueError]


async def test_excess_kinds_are_summarized_together_and_each_period_resets_the_counts() -> None:
    summaries: list[tuple[object, ...]] = []
    repeats = LogRateLimiter(lambda *summary: summaries.append(summary))
    for _ in range(2):
        assert sum(repeats.admits(str(kind), f"{kind}\nframes") for kind in range(500)) == MAX_KINDS + MAX_PER_KIND
        repeats.end_period()
    assert summaries == [(OTHERS, 500 - MAX_KINDS - MAX_PER_KIND, "499")] * 2


async def test_a_flood_of_many_kinds_shows_each_kind_and_counts_every_event() -> None:
    suppressed: dict[str, int] = {}
    repeats = LogRateLimiter(lambda kind, count, _last: suppressed.update({kind: count}))
    logged = [number % 20 for number in range(1_000) if repeats.admits(str(number % 20), "")]
    assert repeats.admits("new", "")
    repeats.end_period()
    assert len(logged) == 20 + MAX_REPEATS
    assert suppressed == {str(kind): 50 - logged.count(kind) for kind in range(20)}


def test_an_error_is_named_as_python_names_it() -> None:
    noted = ValueError("noted")
    noted.add_note("a note")
    syntax = SyntaxError("bad", ("file.py", 1, 1, "x ="))
    for error in (noted, syntax, OSError(), KeyError("k"), ValueError("two\nlines"), json.JSONDecodeError("no", "", 0)):
        assert describe(error) == "".join(traceback.format_exception_only(error)).rstrip()
