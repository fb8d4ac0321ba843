"""Implements a rewind: setting the replicated clock back after the nodes' clocks ran ahead and were corrected.

Times that were stored while the clock was ahead then lie in the future. `slices.py` sets the clock and drives a sweep
over the store, `timers.py` repairs deadlines and backoffs, `jobs.py` repairs jobs, and `history.py` repairs the record
of which ticks have run.
"""

# One entry sets the replicated clock back, and a scan repairs the rows. Rows store wall-clock times, so a scan must
# repair them after a rewind. Until then a job can fire late, but never early. A second clock that never jumps would
# spare backoffs and leases that repair, but not schedules. A create whose times were computed before the rewind is
# rejected. The price: the cluster also follows a majority of clocks that wrongly jump back.
