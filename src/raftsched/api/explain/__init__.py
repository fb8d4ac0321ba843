"""Implements `raftsched why`, which explains why a job, an execution or a queue is not running.

Start at `service.py`. The other modules each cover one kind of subject or cause, and return Explanation messages: a
reason code, a summary, a remedy and a suggested command.
"""
