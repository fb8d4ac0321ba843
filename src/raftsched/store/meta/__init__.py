"""The keys and rows of the table `meta`: the applied index, the membership, clock rewinds, sweeps and similar state."""
