"""`raftsched token` and `raftsched auth`."""
