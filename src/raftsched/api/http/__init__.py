"""The HTTP port: the gRPC services as a REST API, events, probes and the dashboard. Start at `server.py`.

`routes.py` gives each RPC its verb and path, and `problems.py` each error its status. `access.py` and `sites.py` admit
callers. `bodies.py` and `connection.py` bound requests.
"""
