"""A stream whose worker does not respond to a lease gets no further ones."""

import pytest

from raftsched.state.results import Leased, LeasedMany
from raftsched.v1.worker_pb2 import WorkerMessage
from tests.unit.dispatch.stream_support import Setup, hello


@pytest.mark.parametrize("ability", ["uses_exchanges", "sends_receipts"])
async def test_leases_stop_at_the_deadline_and_resume_with_any_message(
    ability: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    setup, first = Setup(), hello()
    clock, submitted = setup.core.clock, setup.core.loop_submitted
    monkeypatch.setattr(setup.stream, "_now_s", clock.monotonic)
    setattr(first.hello, ability, True)
    await setup.stream.hello(first)
    await setup.stream.handle(WorkerMessage(credit={"total": 10}))
    for token in (1, 2):
        clock.now_s += 0.9
        setup.core.plan()
        submitted.resolve(LeasedMany({0: Leased(7, token, [token], bytes(8), [0], [1], [1])}))
    assert [one.lease_batch.wants_receipt for one in setup.sent()[1:]] == [ability == "sends_receipts", False]
    clock.now_s += 0.2
    setup.core.plan()
    assert not submitted.waiting
    await setup.stream.handle(WorkerMessage(heartbeat={"sequence": 1}))
    setup.core.plan()
    assert submitted.waiting
