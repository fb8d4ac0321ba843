"""`raftsched dev` and `demo`: real nodes and workers on this machine."""
