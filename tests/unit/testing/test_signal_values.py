"""A signal takes the types of a task's argument, and `wait` returns them."""

import json
import sys
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from types import ModuleType
from typing import Any
from uuid import UUID

import pytest
from pydantic import BaseModel, ImportString, SecretStr

from raftsched.client import App, InvalidField, JobFailed, Worker, current_context
from raftsched.client.calls.child_calls import signal_request
from raftsched.client.flows.classes import name_of
from raftsched.client.messages.results import JsonResult, with_encoding
from raftsched.client.messages.trailers import trailer_of
from raftsched.testing import LocalCluster
from raftsched.v1.child_pb2 import SignalJobRequest

NOON = datetime(2025, 3, 24, 12, tzinfo=UTC)


class Approval(BaseModel):
    by: str
    at: datetime
    seal: bytes = b"ok"


@dataclass
class Payment:
    amount: Decimal


@dataclass
class Note:
    details: dict[str, Any]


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
    assert seen == [*(value for _, value in cases), {"paid": Payment(Decimal(2)), "n": 1}]
    assert not [one for one in caplog.records if one.name.startswith("raftsched.client.tasks")]


def received(signal: SignalJobRequest, **how: Any) -> Any:
    """Returns what a wait gets for this request."""
    app = App()

    @app.task
    def flow() -> None:
        seen.append(current_context().wait(signal=signal.signal, **how))

    seen: list[Any] = []
    with LocalCluster(app) as cluster:
        flow.send().signal(signal.signal, with_encoding(signal.value, signal.encoding))
        cluster.run_until_idle()
    return seen[0]


def test_the_json_of_a_signal_names_no_class() -> None:
    value = {"paid": Payment(Decimal(2)), "at": NOON, "seats": {2: {"b", "a"}}}
    plain = {"paid": {"amount": "2"}, "at": "2025-03-24T12:00:00Z", "seats": {"2": ["a", "b"]}}
    assert json.loads(signal_request("s", value).value) == plain
    assert signal_request("s", (1, ("a",))).value == b'[1,["a"]]'


def test_a_kind_that_does_not_allow_the_value_converts_its_json() -> None:
    assert received(signal_request("s", Payment(Decimal("9.99"))), kind=dict) == {"amount": "9.99"}
    assert received(signal_request("s", {"amount": Decimal("9.99")}), kind=Payment) == Payment(Decimal("9.99"))


def with_class(name: str, plain: bytes, traits: bytes = b"null") -> SignalJobRequest:
    return signal_request("s", JsonResult(plain + trailer_of(traits, json.dumps([name, None]).encode())))


def test_a_class_that_the_worker_lacks_needs_a_kind() -> None:
    signal = with_class("webhook:Payment", b'{"amount":"9.99"}')
    assert received(signal, kind=Payment) == Payment(Decimal("9.99"))
    with pytest.raises(InvalidField, match=r"webhook:Payment is not loaded; .* give the wait a kind"):
        received(signal)


def test_a_missing_class_changes_no_other_part_of_the_value() -> None:
    shape = ["dict", [["decimal:Decimal", None], ["webhook:Status", None]]]
    encoded = b'{"total":"9.99","status":"paid"}' + trailer_of(b"null", json.dumps(shape).encode())
    assert received(signal_request("s", JsonResult(encoded)), kind=dict) == {"total": Decimal("9.99"), "status": "paid"}


@pytest.mark.parametrize(("sender", "worker"), [("__main__", "mail"), ("mail", "__main__"), ("__main__", "__main__")])
def test_a_class_of_a_script_is_found_whether_that_is_run_or_imported(
    monkeypatch: pytest.MonkeyPatch, sender: str, worker: str
) -> None:
    def load(patch: pytest.MonkeyPatch, name: str) -> Any:
        module = ModuleType(name)
        module.__file__ = "mail.py"
        patch.setitem(sys.modules, name, module)
        exec("import enum; Status = enum.Enum('Status', 'PAID')", vars(module))
        return module

    with monkeypatch.context() as sending:
        signal = signal_request("s", load(sending, sender).Status.PAID)
    expected = load(monkeypatch, worker).Status.PAID
    assert received(signal) is expected


def test_a_signal_chooses_only_among_classes_for_data() -> None:
    with pytest.raises(InvalidField, match="ImportString is read only if it is the kind"):
        received(with_class(name_of(ImportString), b'"json:loads"'))


def test_a_stored_signal_without_classes_is_read_as_plain_json() -> None:
    signal = signal_request("s", JsonResult(b'"2025-03-24T13:00:00+01:00"' + trailer_of(b'"Europe/Berlin"')))
    assert received(signal) == "2025-03-24T13:00:00+01:00"
    assert received(signal, kind=datetime).tzinfo.key == "Europe/Berlin"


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


@pytest.mark.parametrize(
    "value",
    [object(), SecretStr("x"), float("nan"), [NOON] * 10_000, "\ud800", ["\ud800"], {1: 1, "1": 2}, Note({"on": NOON})],
    ids=lambda value: ascii(value)[:20],
)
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
