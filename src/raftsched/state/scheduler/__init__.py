"""The fair scheduler: keeps the ready queue, and decides which ready executions each lease gets.

Fire (state/commands/fire.py) adds PENDING executions, and Lease (state/commands/lease.py) takes them out. Everything
here changes on the core thread, and is rebuilt from the store when a node starts. The choice depends on the store and
the Lease command alone, so every replica grants the same lease.

The ready executions form a tree of four tiers:

    queue -> priority -> tenant queue -> lane -> executions, oldest first

A *tenant queue* holds the executions of one tenant at one priority of a queue. A *lane* is the FIFO subqueue within it
for one handler and namespace. An execution with a concurrency key first waits for that key (`key_queues.py`), and
enters its lane only while the key has a place for it.

A lease of n executions takes these steps (`selector.py`):

1. It finds the lanes that its workers can run, and whose limits have capacity (`candidates.py`).
2. It divides the n slots from the top down, by *fair shares* of slot time (`shares/`). Queues have equal weights, and
   so do the lanes of a tenant. The highest priority weighs nine times as much as the lower ones together.
3. It fits the result into the limits and keys, and divides the exhausted ones by the same shares
   (`contended_limits.py`, `contended_keys.py`, `reservations.py`). If that leaves slots, it begins again.
4. Each lane gives up its oldest executions (`lanes.py`). A tenant's *FIFO lanes* have one share together, which goes to
   the oldest executions among them (`shares/fifo.py`).

Example: a worker with 20 free slots serves a queue in which every lane has a backlog.

    priority 9   tenant A, weight 2   lane `send`                           gets 8
                                      lane `bounce`, concurrency limit 4    gets 4
                 tenant B, weight 1   lane `send`                           gets 6
    priority 1   tenant A             lane `digest`                         gets 2

Priority 1 gets a tenth of the slots. A and B split the other 18 by their weights, 12 to 6. A's lanes would get 6 each,
but the limit stops `bounce` at 4, so `send` gets 8. Each lane then keeps its slots, however long its executions take. A
lease that finds `bounce` at its limit *throttles* it: later leases skip it until an execution ends (`throttles.py`).

The modules share these terms:

* A *rank* is 255 minus a priority, so the highest priority sorts first.
* A *lane group* is the set of lanes, across tenants, with the same handler and namespace.
* A worker's *slot* runs one handler. A limit's *slot* is the number that identifies what the limit applies to:
  a queue, tenant, handler or concurrency key.
* An *entry* is an execution in a lane: its id, and a reference to the stored ready block that lists it.

The other parts:

* `ready.py` is the entry point. `tenant_queues.py` holds the lanes of one priority in memory, and `blocks.py` and
  `cursors.py` store what a restart needs.
* A *worker group* is the set of sessions that serve one queue with the same handlers (`worker_groups.py`). Its leases
  skip the lanes that it cannot run.
* Executions that may have crashed their workers wait in separate ready queues (`suspects.py`). So do parents that
  may exceed a concurrency limit (state/rules/executions/borrowing.py).
* `circuits.py` and `worker_circuits.py` limit failing work and failing workers to the probes of `probes.py`.
* `buckets.py` has the token buckets of concurrency keys, and of the tenants under the default limit.
* `queues.py` and `queue_meters.py` keep the pauses and statistics of queues.
"""
