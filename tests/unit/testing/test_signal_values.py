"""A signal takes the types of a task's argument, and `wait` returns them."""

import json
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

import pytest
from pydantic import BaseModel, SecretStr

from raftsched.client import InvalidField, JobFailed, Worker, current_context
from raftsched.client.calls.child_calls import signal_request
from raftsched.testing import LocalCluster

NOON = datetime(2025, 3, 24, 12, tzinfo=UTC)


class Approval(BaseModel):
    by: str
    at: datetime
    seal: bytes = b"ok"


@dataclass
class Payment:
    amount: Decimal


def test_a_wait_returns_the_kind_that_it_names(
    app: Worker, cluster: LocalCluster, caplog: pytest.LogCaptureFixture
) -> None:
    cases: list[tuple[Any, Any]] = [
        (Approval, Approval(by="ann", at=NOON)),
        (list[Payment], [Payment(Decimal("1.50"))]),
        (datetime, NOON),
        (dict[UUID, set[int]], {UUID(int=1): {2, 3}}),
        (tuple[str, datetime], ("ann", NOON)),
        (Payment | None, None),
        (str, "12"),
        (bytes, b"\xff"),
    ]
    seen: list[Any] = []

    @app.task
    def flow() -> None:
        context = current_context()
        values = [context.wait(signal=str(at), kind=kind) for at, (kind, _) in enumerate(cases)]
        seen.extend([*values, context.wait(signal="plain")])

    cluster.add_worker(app)
    sent = flow.send()
    for at, (_, value) in enumerate(cases):
        assert sent.signal(str(at), value)
        assert not flow.signal(sent.job_id, str(at), value)
    cluster.client.signal(sent.job_id, "plain", {"paid": Payment(Decimal(2)), "n": 1})
    cluster.advance(60)
    assert seen == [*(value for _, value in cases), {"paid": {"amount": "2"}, "n": 1}]
    assert not [one for one in caplog.records if one.name.startswith("raftsched.client.tasks")]


def test_a_value_of_another_kind_fails_the_flow_at_once(app: Worker, cluster: LocalCluster) -> None:
    @app.task
    async def flow() -> None:
        await current_context().await_(signal="approved", kind=Approval)

    cluster.raise_errors = False
    cluster.add_worker(app)
    (sent := flow.send()).signal("approved", {"by": "ann"})
    cluster.advance(0)
    with pytest.raises(JobFailed, match=r"signal 'approved' got a value that does not fit its kind: value\.at"):
        sent.result(0)


def test_a_set_has_one_encoding_so_that_any_process_can_repeat_the_signal() -> None:
    assert json.loads(signal_request("s", set("qwertz")).value) == sorted("qwertz")


@pytest.mark.parametrize("value", [object(), SecretStr("x"), float("nan"), [NOON] * 10_000])
def test_a_value_that_cannot_arrive_is_refused(value: object) -> None:
    with pytest.raises(InvalidField) as refusal:
        signal_request("s", value)
    assert refusal.value.field == "value"


@pytest.mark.parametrize("way", ["update", "job key"])
@pytest.mark.parametrize(("amount", "paid"), [(10, [10]), (999, [])])
def test_an_early_approval_holds_only_for_its_own_payload(
    app: Worker, cluster: LocalCluster, way: str, amount: int, paid: list[int]
) -> None:
    payouts: list[int] = []

    @app.task(name="pay", key="payout", if_waiting="replace")
    def pay(amount: int) -> None:
        current_context().wait(signal="approved")
        payouts.append(amount)

    cluster.add_worker(app)
    (sent := pay.using(delay=60).send(10)).signal("approved")
    if way == "update":
        cluster.client.update(sent.job_id, payload=pay.prepare(amount).spec.payload)
    else:
        pay.using(delay=60).send(amount)
    cluster.advance(120)
    assert payouts == paid
    if not paid:
        sent.signal("approved")
        cluster.run_until_idle()
        assert payouts == [amount]
