"""The executions that are kept, and the removal of the others with all their rows."""
