"""Searches jobs and executions by filter, for list calls and bulk actions.

A search depends only on the store, and can stop and resume at any point. Start at `progress.py`. A search
of jobs rules out most of them as arrays, in `sieve.py`.
"""
