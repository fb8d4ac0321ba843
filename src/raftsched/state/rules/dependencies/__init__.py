"""Jobs that wait for others: the counting of upstreams' ends, and the start of their dependents."""
