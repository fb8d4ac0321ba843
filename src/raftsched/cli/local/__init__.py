"""`raftsched dev` and `raftsched demo`: run a cluster of real node and worker processes on this machine."""
