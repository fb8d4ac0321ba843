"""Measures a fleet of many small workers whose handlers take time. See `python -m bench.fleet --help`."""
