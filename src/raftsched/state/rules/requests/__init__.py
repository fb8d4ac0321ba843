"""Makes API calls safe to retry, and classifies them for admission control.

* `idempotency_keys` deduplicates creates, and `request_ids` deduplicates the other calls.
* `pinned_names` keeps a retried call from acting on another job that has taken the name since.
* `added_work` identifies the commands to reject when disks are nearly full.
"""
