"""The outbox: jobs are written in an application's transaction, and a relay hands them to the cluster.

`table.py` says what a row holds, and `relay.py` decides when a row is handed over, tried again or set aside.
`sqlalchemy.py` and `django/outbox.py` keep the rows. See docs/outbox.md.
"""

from raftsched.outbox.relay import Relay
from raftsched.outbox.table import Backlog, SetAside

__all__ = ["Backlog", "Relay", "SetAside"]
