"""The checks of a simulation. Some watch every log entry, and the others account for all jobs at the end."""
