"""Parts that the benchmarks share: loads, workers, measurements and statistics."""
