"""The simulated machines: time, clocks, disks, the network, and real nodes on top of them."""
