"""The HTTP port of a node: the gRPC services as a REST API, events, and probes. Start reading in server.py."""
