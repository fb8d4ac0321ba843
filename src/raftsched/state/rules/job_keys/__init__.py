"""Job keys, which make jobs unique or debounce them.

A key belongs to a namespace and a handler, and has two *places*: one for the job that has *begun*, and one for the job
that *waits*. A job waits until its first lease, and has begun from then until it ends. A replay waits again. A *send*
is one job of a create command. It is *merged* if it makes no new job.

Each send is decided by its own settings, in the command's order (decision.py). These rows apply from the top:

    the key has a job that       and the send has       outcome
    is past its start deadline                          that job is skipped; continue
    is another tenant's                                 refused
    has begun                    if_running=replace     that job is cancelled; continue
    waits as a replay            if_waiting=replace     that job is cancelled; continue
    waits                        if_waiting=replace     merged; the job gets the send's values (replacing.py)
    waits                        if_waiting=keep        merged
    has begun                    if_running=skip        merged, unless the job was asked to stop
    otherwise                                           a new job

A replay cannot take new values, because it inherits the children and the progress that the old ones produced.
While it waits, the replay of a newer job of its tenant also cancels it (commands/dead_letters.py).

A replay that *continues* a journal or progress counts as begun for a send with if_waiting=keep, since
it may never read again what the sender has changed. If that needs a third place, the send cancels the replay.

A job that has ended stays ahead of the waiting job while its handler is stopping, or a descendant is
unfinished (holders.py). It has no place and absorbs no send, and if_running=replace cancels those descendants, or is
refused if they are another tenant's. outdating.py records the dead letters that a bulk replay must skip.

Invariants:

* A key's row (store/jobs/key_rows.py) lists exactly its unfinished jobs. If there are two, the first has begun or
  continues, and the second waits. Nothing about a key is in memory.
* A job with a key has at most one unfinished execution, which is its newest.
* A waiting job's execution is *deferred* while another job is ahead of it, or while its time has not come. It is then
  SNOOZED without ever having been leased. Its entry in the due index is at NEVER_MS exactly if a job is ahead.
* A job only moves up. So an execution passes the gate (places.py) when it is created, and retries need no check.

commands/job_keys.py carries the decisions out. In all code, a variable `packed_job` is a job's packed id, not its key.
"""
