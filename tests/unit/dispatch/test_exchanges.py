"""A worker and its node say everything in one message each."""

import random

import pytest

from raftsched.dispatch import worker_messages
from raftsched.model.errors import ProtocolViolation
from raftsched.state.results import Acknowledged, Leased, LeasedMany, Renewed
from raftsched.v1.worker_pb2 import JobKind, WorkerMessage
from tests.unit.dispatch.stream_support import Setup, hello


@pytest.mark.parametrize("uses_exchanges", [True, False])
async def test_the_responses_of_a_round_share_a_message_if_the_worker_understands_that(uses_exchanges: bool) -> None:
    setup, first = Setup(), hello(session=7)
    first.hello.uses_exchanges = uses_exchanges
    await setup.stream.hello(first)
    parts = [{"ack": {"sequence": 1}}, {"heartbeat": {"sequence": 2}}, {"credit": {"total": 3, "prefetch": 1}}]
    await setup.stream.handle(WorkerMessage(exchange={"messages": parts}))
    assert setup.core.posts == [False]
    setup.core.plan()
    assert setup.core.loop_submitted.commands[0].lease_many.shares[0].prefetch == 1
    setup.core.submitted.resolve(Acknowledged([]))
    setup.core.submitted.resolve(Renewed([]))
    setup.core.loop_submitted.resolve(LeasedMany({0: Leased(7, 9, [1], bytes(8), [0], [1], [1])}))
    setup.core.rounds.pacing.interval_ms = 40
    setup.hub.session_ended(7, "over")
    assert (await setup.stream.next_message()).welcome.uses_exchanges == uses_exchanges
    sent = []
    while (message := await setup.stream.next_message()) is not None:
        assert message.exchange.interval_ms == 40 * uses_exchanges
        sent.append([part.WhichOneof("message") for part in message.exchange.messages or [message]])
    responses = ["confirm", "renewed", "lease_batch"]
    assert sent == [*([responses] if uses_exchanges else ([one] for one in responses)), ["session_lost"]]


@pytest.mark.parametrize("parts", [[], [{"credit": {}}] * 1_001, [{"exchange": {"messages": [{"credit": {}}]}}]])
async def test_an_empty_oversized_or_nested_exchange_is_refused(parts: list[dict[str, object]]) -> None:
    setup = Setup()
    await setup.connect()
    with pytest.raises(ProtocolViolation) as caught:
        await setup.stream.handle(WorkerMessage(exchange={"messages": parts}))
    assert caught.value.field == "exchange.messages"


@pytest.mark.parametrize(("most_known", "sent_at_most"), [(1_000, 12), (8, 400), (None, 400)])
def test_each_execution_arrives_with_its_kind_and_tenant(
    monkeypatch: pytest.MonkeyPatch, most_known: int | None, sent_at_most: int
) -> None:
    monkeypatch.setattr(worker_messages, "MAX_KNOWN_SETTINGS", most_known or 0)
    rng, known, table, sent = random.Random(1), {} if most_known else None, [], 0
    for _ in range(100):
        jobs = [(f"h{rng.randrange(12)}", rng.choice(["", "", "acme", "ü"])) for _ in range(rng.randint(1, 4))]
        kinds, ones = [JobKind(handler=handler).SerializeToString() for handler, _ in jobs], [1] * len(jobs)
        leased = Leased(
            7, 9, ones, bytes(8 * len(ones)), ones, ones, ones, settings=kinds, tenants=[tenant for _, tenant in jobs]
        )
        batch = worker_messages.lease_message(leased, known)[0].lease_batch
        assert most_known or not (batch.known_kinds or batch.tenants)
        table, sent = [*table[: batch.known_kinds], *batch.kinds], sent + len(batch.kinds)
        found = [table[index] for index in batch.kind_indexes or [0] * len(jobs)]
        tenants = batch.tenants or [kind.tenant for kind in found]
        assert [*zip([kind.handler for kind in found], tenants, strict=True)] == jobs
    assert sent <= sent_at_most
