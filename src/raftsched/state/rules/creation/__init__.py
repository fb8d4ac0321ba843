"""Validates and writes new jobs, for the create commands and for updates.

`columns` unpacks a command's jobs, `checks` validates them without writing, and `new_jobs` writes them.
"""
