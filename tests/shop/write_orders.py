"""Writes orders with their jobs through Django until it is killed, and rolls every tenth transaction back."""

import time

import django
from django.db import transaction

# A transaction stays open for this long after its job is written, so that kills and relays encounter open transactions.
OPEN_S = 0.003

if __name__ == "__main__":
    django.setup()
    from tests.shop.models import Order
    from tests.shop.tasks import ship

    while True:
        with transaction.atomic():
            order = Order.objects.create()
            ship.send(order.id)
            time.sleep(OPEN_S)
            transaction.set_rollback(order.id % 10 == 0)
