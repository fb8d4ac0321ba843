"""Benchmarks of raftsched's throughput, latency and resource use.

docs/benchmarks.md has the results, and bench/README.md explains the programs.
"""
