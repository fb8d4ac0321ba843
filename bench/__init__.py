"""Benchmarks: what raftsched does in a second, how late, and at what cost. See docs/benchmarks.md."""
