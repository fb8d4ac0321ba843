"""The faults of a simulation, and their order."""
