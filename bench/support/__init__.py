"""Code that the benchmarks share: workloads, workers, measurements and statistics."""
