"""An execution from its lease to its end: attempts and their notes, failures, retries and cancels."""
