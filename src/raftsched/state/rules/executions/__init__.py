"""An execution from its lease to its end: attempts and their notes, failures, retries and cancels.

* A retry or a dead letter: `failures`; for many at once, `failed_blocks`. The end of a backoff: `retries`.
* The holder of a lease: `lease_blocks`, `own_leases`. Cancels: `revoke`. Every end passes through `endings`.
"""
