"""The layout of executions, as rows and as columns, with their attempts, index and dedup keys."""
