"""An execution from its lease to its end: attempts, failures, retries and cancels."""
