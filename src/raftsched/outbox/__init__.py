"""The transactional outbox: an application writes jobs to a table in its own transaction, and a relay sends them on.

`table.py` defines the rows. `relay.py` sends them to the cluster and retries them. It *sets aside* a row that it cannot
send, until an operator retries or discards the row. `sqlalchemy.py` and `django/outbox.py` implement the table.
In each, `claim` reserves rows for one relay, by the same conditional UPDATE on every database. `mysql.py` has the rules
that both follow on MySQL. `time_limits.py` deducts a row's wait from its job's delay and deadline.

`relay.py` also keeps the order of the rows with one job key, and of signals and cancels, which `signal_rows.py` and
`cancel_rows.py` encode. `receivers.py` finds the job that gets one. `schedule_order.py` keeps the order of the
changes of named schedules, which `schedule_rows.py` encodes. See docs/outbox.md.
"""

from raftsched.outbox.relay import Relay
from raftsched.outbox.table import Backlog, SetAside

__all__ = ["Backlog", "Relay", "SetAside"]
