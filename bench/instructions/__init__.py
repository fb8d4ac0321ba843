"""Counts the CPU instructions of four loads with Valgrind's Callgrind, and compares two commits.

`__main__` is the command. It has `counting` start `process` under Callgrind for each side, and prints a `report`.
`state_loads` and `node_loads` have the loads, and `parts` divides their counts.
"""
