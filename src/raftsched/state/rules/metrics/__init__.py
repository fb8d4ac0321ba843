"""Maintains the figures behind the metrics.

`event_counters` counts in one node's memory. `stored_counts` and `queue_history` are replicated in the store.
"""
