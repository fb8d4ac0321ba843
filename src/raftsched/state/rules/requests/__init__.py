"""Makes API calls safe to retry, and classifies them for admission control.

* `idempotency_keys` deduplicates creates, and `request_ids` deduplicates the other calls.
* `generated_ids` removes the ids that SDKs have generated, once their calls can no longer be retried.
* `pinned_names` keeps a retried call from acting on another job that has taken the name since.
* `added_work` identifies the commands to reject when disks are nearly full.
"""
