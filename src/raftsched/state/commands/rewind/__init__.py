"""Implements a rewind: setting the replicated clock back after the nodes' clocks ran ahead and were corrected.

Times that were stored while the clock was ahead then lie in the future. `slices.py` sets the clock and drives a sweep
over the store, `timers.py` repairs deadlines and backoffs, `jobs.py` repairs jobs, and `history.py` repairs the record
of which ticks have run.
"""
