"""Generated flows have the same effects wherever their worker restarts."""
