"""The way to the nodes: addresses, connections, retries, event loops, and nodes of earlier releases."""
