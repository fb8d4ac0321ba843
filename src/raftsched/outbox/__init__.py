"""The transactional outbox: an application writes jobs to a table in its own transaction, and a relay sends them on.

`table.py` defines the rows. `relay.py` sends them to the cluster, retries them, and sets aside those that need an
operator. `sqlalchemy.py` and `django/outbox.py` implement the table. See docs/outbox.md.
"""

from raftsched.outbox.relay import Relay
from raftsched.outbox.table import Backlog, SetAside

__all__ = ["Backlog", "Relay", "SetAside"]
