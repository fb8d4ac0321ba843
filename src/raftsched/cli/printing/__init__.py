"""Formats the output of commands: tables, JSON, progress, error messages and exit codes."""
