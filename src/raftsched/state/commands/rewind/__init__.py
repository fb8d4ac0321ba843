"""Sets the replicated clock back after the nodes' clocks were corrected, and repairs the times that it left behind."""
