"""The HTTP port: the gRPC services as a REST API, events, probes and the dashboard. Start at `server.py`.

`routes.py` gives each RPC its verb and path, and `problems.py` each error its status. `access.py` hands credentials
to `api/access/`, and `cross_site.py` keeps other sites' pages out. `bodies.py` and `connection.py` bound requests.
"""
