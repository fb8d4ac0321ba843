"""Measures the design's whole load on an old and large cluster. See `python -m bench.day --help`."""
