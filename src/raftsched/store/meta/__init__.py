"""The rows of the table `meta`: progress, membership, rewinds and sweeps."""
