"""The Prometheus metrics of a node. docs/operating/metrics.md describes each."""
