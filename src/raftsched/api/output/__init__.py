"""Serves GetOutput: an execution's output, live from its worker or from the store.

Live output is pulled, and bypasses the Raft log. `reading.py` decides what comes after a cursor, `watches.py` lets the
viewers of an execution share their requests, and `relay.py` finds a node that the worker is connected to.
"""
