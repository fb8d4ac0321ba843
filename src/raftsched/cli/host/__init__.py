"""`raftsched host`: lets a machine join a cluster as a shell worker, with its own queue and token."""
