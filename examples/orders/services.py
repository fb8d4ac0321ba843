"""Stand-ins for a payment provider and a warehouse. Replace them with your own clients, and keep their promises.

Any call may take effect and then time out. So each is safe to repeat, and each undo is safe without the call it undoes.
"""

from dataclasses import dataclass, field


class CardDeclined(Exception):
    """The bank has refused the charge. Another try would not help."""


class OutOfStock(Exception):
    """The warehouse cannot ship the order."""


@dataclass
class Charge:
    order: int
    cents: int
    is_refunded: bool = False


@dataclass
class Payments:
    # By idempotency key.
    charges: dict[str, Charge] = field(default_factory=dict)

    def charge(self, order: int, card: str, cents: int, *, idempotency_key: str) -> None:
        if card == "declined":
            raise CardDeclined(f"the card of order {order} was declined")
        self.charges.setdefault(idempotency_key, Charge(order, cents))

    def refund(self, order: int) -> None:
        """Refunds whatever was charged for the order, which may be nothing."""
        for charge in self.charges.values():
            if charge.order == order:
                charge.is_refunded = True

    def balance(self, order: int) -> int:
        return sum(one.cents for one in self.charges.values() if one.order == order and not one.is_refunded)


@dataclass
class Warehouse:
    # The order of each parcel, by idempotency key.
    parcels: dict[str, int] = field(default_factory=dict)

    def ship(self, order: int, item: str, *, idempotency_key: str) -> None:
        if item == "unicorn":
            raise OutOfStock(f"there is no {item}")
        self.parcels.setdefault(idempotency_key, order)

    def recall(self, order: int) -> None:
        """Stops the order's parcel, if there is one."""
        self.parcels = {key: other for key, other in self.parcels.items() if other != order}


payments = Payments()
warehouse = Warehouse()
