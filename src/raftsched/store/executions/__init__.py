"""The storage of executions, as rows and as columns, with their attempts, output, search index and dedup keys."""
