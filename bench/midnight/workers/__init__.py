"""The mixed workload on a worker in each language. The three programs do the same, with default settings."""
