"""An order flow that takes money: it charges the card, has a large order approved, and ships it.

However the order ends, the customer has either both the charge and the parcel, or neither.

    raftsched worker shop:app --check-flows    # before each deployment
    raftsched worker shop:app
"""

from dataclasses import dataclass
from datetime import timedelta

import services

from raftsched import App, RetryPolicy, WaitTimeout, current_context

app = App()

APPROVAL_ABOVE_CENTS = 50_000
APPROVAL_TIME = timedelta(days=3)
# The flow gets these errors at once. A step that raises any other is first retried, for about 45 minutes.
RETRY = RetryPolicy(non_retryable_errors=("services.CardDeclined", "services.OutOfStock"))


@dataclass
class Order:
    id: int
    item: str
    cents: int
    # The provider's token for the card. A job's payload is no place for a card's number.
    card: str


# The web application calls these three functions.


def place(order: Order) -> None:
    """Safe to repeat, as after a timeout or a double click."""
    fulfil.using(job_name=f"order-{order.id}", request_id=f"order-{order.id}").send(order)


def decide(order_id: int, *, is_approved: bool) -> None:
    """Raises SignalConflict if somebody has decided otherwise."""
    fulfil.signal(f"order-{order_id}", "approval", is_approved)


def cancel(order_id: int) -> None:
    """Raises JobFinished if the order has ended."""
    fulfil.sent(app.client.get(f"order-{order_id}", linearizable=True).id).cancel()


# The steps. Inside each, `idempotency_key` is the step's own, and is the same for all its tries.


def charge(order: Order) -> None:
    services.payments.charge(order.id, order.card, order.cents, idempotency_key=current_context().idempotency_key)


def needs_approval(order: Order) -> bool:
    return order.cents > APPROVAL_ABOVE_CENTS


def ship(order: Order) -> None:
    services.warehouse.ship(order.id, order.item, idempotency_key=current_context().idempotency_key)


@app.task(name="shop.undo")
def undo(order_id: int) -> None:
    """Finds the parcel and the charge by the order, because a step may have taken effect without returning."""
    services.warehouse.recall(order_id)
    services.payments.refund(order_id)


# Waiting flows find their code by this name, so it must survive a move or a rename of the function.
@app.task(name="shop.fulfil", retry=RETRY)
def fulfil(order: Order) -> str:
    ctx = current_context()
    # A cancel runs no `except` block. The cleanup is named first, since a cancel may come during the charge.
    ctx.on_cancel("undo", undo.prepare(order.id))
    try:
        outcome = charge_and_ship(order)
    except Exception:
        # A step has had its last try. Undo the order, and leave a dead letter for somebody to look at.
        ctx.step("undo", undo, order.id)
        raise
    if outcome != "shipped":
        ctx.step("undo", undo, order.id)
    return outcome


def charge_and_ship(order: Order) -> str:
    ctx = current_context()
    try:
        ctx.step("charge", charge, order)
        # The limit may change while the order waits, so a step remembers the decision.
        is_large = ctx.step("needs approval", needs_approval, order)
        if is_large and not ctx.wait(signal="approval", kind=bool, timeout=APPROVAL_TIME):
            return "rejected"
        ctx.step("ship", ship, order)
    except services.CardDeclined:
        return "declined"
    except WaitTimeout:
        return "not approved in time"
    except services.OutOfStock:
        return "out of stock"
    return "shipped"
