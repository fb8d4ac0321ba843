"""The due index, and the way from a due job to an execution."""
