"""Runs dependency graphs: propagates each job's outcome to its downstreams, and starts those whose rules are met.

A *dependent job* has upstreams and a rule, such as `all_success`. It has one *instance* for each tick of its recurring
upstreams, or a single instance if all of its upstreams are one-offs. An instance counts the upstreams' outcomes for
that tick, and starts at most one occurrence. The rows are defined in store/jobs/dependency_rows.py.

* `new_edges` writes the dependencies of new jobs. `workflows` stores graphs that were created as a whole.
* `work_queue` propagates outcomes in bounded slices. Start reading there.
* `instances` counts an outcome and evaluates the rule. `batched_successes` is its fast path.
* `kept_instances` bounds the stored instances. `excluded_upstreams` finds upstreams that will not run for a tick.
* `suppression` keeps a job from starting just before it is cancelled, replaced or pruned.
* `lasting_failures` decides whether a cancelled job counts as failed or as skipped.
* `upstreams` lists upstream outcomes for a worker, and `result_readers` protects upstream results from retention.
"""
