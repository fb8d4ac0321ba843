"""The fair scheduler: keeps the ready queue, and decides which ready executions each lease gets.

Fire (state/commands/fire.py) adds PENDING executions, and Lease (state/commands/lease.py) takes them out. Everything
here changes on the core thread, and is rebuilt from the store when a node starts. The choice depends on the store and
the Lease command alone, so every replica grants the same lease.

The ready executions form a tree of four tiers:

    queue -> priority -> tenant queue -> lane -> executions, oldest first

A *tenant queue* holds the executions of one tenant at one priority of a queue. A *lane* is the FIFO subqueue within it
for one handler and concurrency key, so the same limits apply to all executions of a lane. Each namespace has
separate lanes.

A lease of n executions is allocated from the top down (`round_robin.py`):

1. Queues are served in the order in which the command names them.
2. Within a queue the highest priority goes first. One execution in ten goes to the lower priorities, round-robin, so
   that they do not starve.
3. Within a priority, tenants are served by weighted round-robin. A tenant's *quantum*, the number of executions that it
   gets in one round, is its weight: 1 by default.
4. Within a tenant queue, lanes are served round-robin, with a quantum of one execution.
5. Each lane gives up its oldest executions (`lanes.py`).

Each round-robin has a stored *cursor*, so the next lease continues where this one stopped. Concurrency and rate limits
(`limits.py`) cap what a queue, tenant, handler or concurrency key may get, and the remainder goes to the others.

Example: a worker asks for 20 executions of a queue in which every lane has a backlog.

    priority 9   tenant A, weight 2   lane `send`                           gets 8
                                      lane `bounce`, concurrency limit 4    gets 4
                 tenant B, weight 1   lane `send`                           gets 6
    priority 1   tenant A             lane `digest`                         gets 2

Priority 1 gets a tenth of the lease. A and B split the other 18 by their weights, 12 to 6. A's lanes would get 6 each,
but the limit stops `bounce` at 4, so `send` gets 8. The lease also *throttles* `bounce`: later leases skip it at no
cost until one of its executions ends (`throttles.py`).

The modules share these terms:

* A *rank* is 255 minus a priority, so the highest priority sorts first.
* A *lane group* is the set of lanes, across tenants, with the same handler, namespace, and limit and rate per key.
* A *slot* is the number that identifies what a limit applies to: a queue, tenant, handler or concurrency key.
* An *entry* is an execution in a lane: its id, and a reference to the stored ready block that lists it.

The other parts:

* `ready.py` is the entry point. `tenant_queues.py` holds the lanes of one priority in memory, and `blocks.py` and
  `cursors.py` store what a restart needs. `eased_lanes.py` serves concurrency keys that many tenants share.
* A *worker group* is the set of sessions that serve one queue with the same handlers (`worker_groups.py`). Its leases
  skip the lanes that it cannot run.
* Executions that may have crashed their workers wait in separate ready queues (`suspects.py`). So do parents that
  may exceed a concurrency limit (state/rules/executions/borrowing.py).
* `buckets.py` has the token buckets of concurrency keys, and of the tenants under the default limit.
* `queues.py` and `queue_meters.py` keep the pauses and statistics of queues.

Levels 1 to 3 use state/earlier/scheduler/ for the ready queue and the round-robin.
"""
