"""The output of commands: tables, JSON, progress, errors and exit codes."""
