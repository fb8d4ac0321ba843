"""`raftsched token` and `raftsched auth`: the commands that manage tokens, roles and the cluster's access mode."""
