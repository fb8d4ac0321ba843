"""`raftsched hosts`: the latest run of jobs on each host. `statuses.py` decides what counts as a problem."""
