"""The benchmark's worker in Python. Its arguments are its name, the number of handlers, and the queues."""

import sys

from raftsched.client import Context, Worker


def send(context: Context, payload: bytes) -> dict[str, int] | None:
    if not payload:
        return None
    order = context.json()
    if order["fails"] and context.attempt == 1:
        raise ConnectionError(f"no response for customer {order['customer']}")
    return {"sent": order["customer"]}


if __name__ == "__main__":
    name, handlers, *queues = sys.argv[1:]
    app = Worker(name=name, queues=queues)
    for number in range(int(handlers)):
        app.handler(f"h{number}")(send)
    app.run()
