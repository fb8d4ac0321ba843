"""Measures a fleet of many small workers, and of senders of single jobs. See `python -m bench.fleet --help`."""
