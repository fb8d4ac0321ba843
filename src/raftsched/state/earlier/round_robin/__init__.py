"""The scheduler of levels 4 and 5, which counts starts instead of slot time. It shares the terms of state/scheduler/.

A lane is the FIFO subqueue of a tenant for one handler and concurrency key (`keyed_lanes.py`). A *lane group* has the
lanes with the same handler, namespace, and limit and rate per key. `ready.py` is the entry point, and `turns.py`
allocates a lease from the top down:

1. Queues are served in the order in which the command names them.
2. Within a queue the highest priority goes first. One execution in ten goes to the lower priorities, round-robin.
3. Within a priority, tenants are served by weighted round-robin. A tenant's *quantum*, the number of executions that it
   gets in one round, is its weight.
4. Within a tenant queue, lanes are served round-robin, with a quantum of one execution.

Each round-robin has a stored cursor (state/scheduler/cursors.py). In the scope of a priority, their owners are:

* a tenant's id: the lane of that tenant that was served last.
* LAST: the tenant that was served last.
* USED: how many executions of its quantum that tenant has had; 0 if its turn is over.

In the scope WHOLE_QUEUE, LAST is the rank of the lower priority that was served last, and USED counts the executions
that the highest priority has had since then.
"""
