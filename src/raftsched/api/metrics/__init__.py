"""The Prometheus metrics of a node. `scrape.py` is the entry point, and docs/reference/metrics.md lists each metric."""
