"""A deterministic simulation of a whole cluster in one process, driven by one seed.

The nodes are real code. Time, network, disks, clients and workers are simulated. See tests/sim/README.md.
"""
