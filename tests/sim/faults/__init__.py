"""The faults that a simulation injects, and their timing."""
