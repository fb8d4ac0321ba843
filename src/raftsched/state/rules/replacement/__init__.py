"""Replaces and prunes the jobs and workflows that `apply` manages by name. docs/replacing-jobs.md is the user's view.

An apply makes each of its changes with an Ensure command. Some changes, such as new dependencies, cannot be made in
place. Ensure then creates a *successor* that takes the name, and *retires* the *predecessor*. A *prune* retires a job
that the apply no longer lists, without a successor. A retiring job finishes the work that it has begun, and is then
cancelled.

The capitals are the values of a job's retirement flag, which is stored separately from the job's state:

                              SuppressJobs: an apply will end this downstream
          +-----------+ -------------------------------------------------> +------------+
          |  no flag  |                                                    | SUPPRESSED |
          +-----------+ <------------------------------------------------- +------------+
                |             Ensure: a later apply keeps the job                 |
                +--------------------------------+--------------------------------+
                                                 |
                +--------------------------------+--------------------------------+
                | Ensure replaces the job                   Ensure prunes the job |
                v                                                                 v
          +-----------+            Ensure prunes the job's name            +------------+
          | REPLACED  | -------------------------------------------------> |   PRUNED   |
          +-----------+                                                    +------------+
                | executions, overlap queue                      executions that  |
                | and backfills have finished          had begun have finished    |
                +--------------------------------+--------------------------------+
                                                 v
                        the job is CANCELLED; the flag stays until the job is deleted

A one-off that has fired is not cancelled, but keeps the state of its execution. If it was pruned and a later apply
lists it again, it loses its flag and does not run again.

Invariants:

1. A name has at most one current job or workflow. A retired job is never current, so its name is free at once.
2. Each tick belongs to the predecessor or to the successor, never to both. `dependencies/past_ticks.py` sees to that
   for the ticks of upstreams, and `firing/backfill_slices.py` for backfills.
3. A retired job rejects triggers, backfills, and changes of its schedule or name.
4. A retirement waits for every execution that a worker has begun.
5. Until the predecessor is cancelled, its executions count against the successor's overlap policy.
6. A recurring predecessor's outcomes count as the successor's for the successor's downstreams. The exception is the new
   workflow's steps, because a replaced workflow finishes its runs with its old steps.
7. An apply does not start a job that it is ending: only upstream successes start a SUPPRESSED job.
8. A retired job's dead letters can be replayed, even once it is cancelled.

In this package:

* `replacing` and `pruning` make the two transitions, and `retired` writes the flag.
* `retirement` waits for the remaining work, and decides when to cancel.
* `overlap_links` links predecessors to successors, for invariant 5.
* `late_replays` does so for the replays of invariant 8, and gives them the successor's handler and queue.
* `instance_transfer` and `upstream_successors` move a downstream job's partly counted ticks to its successor.

Elsewhere in the state machine:

* `commands/ensure.py` and `commands/workflow_operations.py` are the entry points.
* Rules lower in the import order read what this package writes: `occurrences/predecessor_runs.py` for invariant 5,
  `dependencies/work_queue.py` for invariant 6, and `dependencies/suppression.py` for invariant 7. They resume a waiting
  retirement through `jobs/operation_queue.py`.
* `store/jobs/retirement_flags.py` and `store/jobs/declared_keys.py` define the bytes.

Outside the state machine:

* `api/apply/jobs.py` and `api/apply/workflows.py` decide what must be replaced. `api/apply/stages.py` orders the
  commands of one apply.
* `cli/jobs/cancel_order.py` orders the jobs that one command line cancels or deletes.
* The API's lists by name include the name's predecessors: see `state/queries/jobs.py` for jobs, and
  `api/workflows/reads.py` for workflows. `store/jobs/predecessors.py` finds them.
"""
