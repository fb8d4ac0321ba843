"""Fair shares: divides slot time among queues, priorities, tenants and handlers, by one rule for all four tiers.

The *members* of a tier compete with their siblings: the tenants of one priority, for example. A member's *share* is
its part, by weight, of the slots that the competing siblings hold together.

1. A member that lacks a whole slot of its share goes first. Without this, long jobs would fill all slots at times.
2. The remaining slots go to the members that have used the least slot time for their weight. Without this, a member
   with long jobs would keep every fraction of a slot.

For example, three tenants share four slots. Each keeps one, and they have the fourth for equal times.

A prefetched execution is leased, but has no slot. Leases beyond the workers' slots therefore go by time alone. They
go last to members whose run time is unknown, and to those whose long executions already fill their share.

* `rule.py` has this rule, as a function of arrays.
* `tiers.py` applies it from the queues down to the lanes, and charges the result.
* `fifo.py` makes one member of the lanes whose jobs have the setting `fifo`.
* `accounts.py` keeps what each member holds and has used, in a *ledger* (`ledgers.py`) for each contended resource:
  the slots of a worker pool (`worker_pools.py`), a limit, or a concurrency key.
"""
