"""The node's side of messages that travel in fragments."""

import pytest

from raftsched.dispatch import fragments
from raftsched.dispatch.fragments import MAX_UPLOAD_BYTES, SMALLEST_BYTES, UPLOAD_BUDGET_BYTES, Upload, UploadBudget
from raftsched.model.errors import ProtocolViolation
from raftsched.state.results import Leased, LeasedMany
from raftsched.v1.worker_pb2 import Fragment, FragmentReceipt, Hello, ServerMessage, WorkerMessage
from tests.unit.dispatch.stream_support import Setup
from tests.waiting import eventually


async def test_uploads_wait_for_the_budget_in_order() -> None:
    budget, first = UploadBudget(), Fragment(remaining_bytes=MAX_UPLOAD_BYTES)
    receipts: list[list[ServerMessage]] = [[] for _ in range(UPLOAD_BUDGET_BYTES // MAX_UPLOAD_BYTES + 2)]
    uploads = [Upload(first, budget, own.append, 2.5) for own in receipts]
    assert [*map(len, receipts[-3:])] == [1, 0, 0]
    uploads[0].end()
    assert [*map(len, receipts[-3:])] == [1, 1, 0]
    with pytest.raises(ProtocolViolation, match="must follow the receipt"):
        uploads[-1].add(Fragment(data=b"a", remaining_bytes=MAX_UPLOAD_BYTES - 1))


async def test_slow_uploads_make_room_within_their_own_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fragments, "UPLOAD_BUDGET_BYTES", MAX_UPLOAD_BYTES)
    monkeypatch.setattr(fragments, "SLOW_BUDGET_BYTES", MAX_UPLOAD_BYTES)
    monkeypatch.setattr(fragments, "_BUSY_EVERY_S", 0.001)
    monkeypatch.setattr(fragments, "_SLOW_AFTER_S", 0)
    budget, first = UploadBudget(), Fragment(remaining_bytes=MAX_UPLOAD_BYTES)
    receipts: list[list[ServerMessage]] = [[] for _ in range(3)]
    uploads = [Upload(first, budget, own.append, 2.5) for own in receipts]
    await eventually(lambda: len(receipts[2]) > 3, "the last upload has waited")
    assert [own[-1].fragment_receipt.next_bytes > 0 for own in receipts] == [True, True, False]
    uploads[0].end()
    await eventually(lambda: receipts[2][-1].fragment_receipt.next_bytes, "the last upload is admitted")


@pytest.mark.parametrize(
    "message",
    [
        WorkerMessage(fragment=Fragment(remaining_bytes=MAX_UPLOAD_BYTES + 1)),
        WorkerMessage(fragment=Fragment(data=bytes(SMALLEST_BYTES + 1), remaining_bytes=1)),
        WorkerMessage(fragment_receipt=FragmentReceipt()),
    ],
)
async def test_a_wrong_fragment_ends_the_stream(message: WorkerMessage) -> None:
    await (setup := Setup()).connect()
    with pytest.raises(ProtocolViolation, match="fragment"):
        await setup.stream.handle(message)


async def test_a_lease_whose_stream_ends_between_fragments_is_released() -> None:
    setup = Setup()
    await setup.stream.hello(WorkerMessage(hello=Hello(worker="w", queues=["default"], uses_fragments=True)))
    await setup.stream.handle(WorkerMessage(credit={"total": 5}))
    setup.core.plan()
    setup.core.loop_submitted.resolve(
        LeasedMany({0: Leased(7, 99, [1], bytes(8), [0], [1], [1], payloads=[bytes(1 << 20)])})
    )
    assert setup.sent()[-1].fragment.token == 99
    assert not setup.core.rounds.planner.plan()
    setup.stream.closed()
    assert setup.core.submitted.commands[-1].release.blocks[0].token == 99
