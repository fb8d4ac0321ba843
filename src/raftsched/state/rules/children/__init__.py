"""Executions that spawn child jobs, and wait for them or for a signal.

A *family* is the record of one parent execution: its spawns with their counts, and its current wait. A *spawn* is one
list of children, which the handler names with a *key*, and the worker *uploads* in pages. The family says how far the
children are, and the execution's *journal* (journal.py) what the handler has done and seen. If the parent becomes a
dead letter and is replayed, the new execution takes both over. store/executions/families.py has the rows.

    spawn:   uploading --last page--> sealed --a page at a time--> created
                 '--a newer upload of its key, or the parent's end--> discarded

    parent:  PENDING --> LEASED, RUNNING --CheckWait, then a snooze--> SNOOZED, waiting
                ^              |                                            |
                '--------------|------- the wait is over, or times out -----'
                               '--returns too early--> SNOOZED, returned --> SUCCEEDED or DEAD_LETTER

A parent *returns too early* if its handler returns while a child is unfinished, or has a failure that was not *shown*:
no wait for that child has returned to the handler since it failed.

Invariants:

* A key has at most one sealed spawn, whose children all come from one upload. They count as unfinished from the seal
  on, and each is created exactly once.
* A child has at most one unfinished execution. Its spawn counts it as succeeded or failed when that execution ends, or
  as failed when the child is cancelled before it fires.
* An execution is *suspended* if it is SNOOZED, and its family's wait has the token of its last lease. Like any SNOOZED
  execution it has an entry in the due index, at the wait's deadline, so timeouts and cancels need no rule of their own.
  In the pause before a step's next try, it is FAILED instead (tries.py).
* No wake-up is lost: if the wait of a suspended execution is over, its family is in TO_RECHECK, the stored queue of
  waits to evaluate again.
* A command that may end a wait, such as a child's Ack, only adds to that queue. Parents wake or end after the entry's
  last command, so no rule finds an execution changed that it has just read.
* A parent that has ended has no wait and no upload. Its children are still counted (orphans.py).
* Nothing below a cancelled family or spawn is leased, woken or replayed (cancelling.py), except the *cleanups* that a
  cancelled parent has named (cleanups.py).
* A family is *open* while its parent is unfinished or an unresolved dead letter. Its children stay until it is no
  longer open or being cancelled (retention/kept_children.py). The family is removed after its parent's execution.

A flow that continues as new gets a new family and journal for each *round* (rounds.py). step_keys.py decides the
idempotency keys of steps.

Cancels, replays and removals reach the children in bounded slices; see commands/family_work.py.
"""

# A spawn is atomic. A worker uploads a long list of children in pages. If it died halfway, the next attempt might
# compute a different list, and continuing would omit or repeat items. So no child is created before the last page. The
# price: the list is written twice, and an interrupted upload starts over.
