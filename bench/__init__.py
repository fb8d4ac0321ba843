"""Benchmarks of raftsched's throughput, latency and resource use.

docs/benchmarks.md has the results, and docs/benchmark-methods.md explains the programs.
"""
