"""The HTTP port, which serves the gRPC services as a REST API, and also events, probes, metrics and the dashboard.

Start at `server.py`. `routes.py` gives each RPC its verb and path, `transcoder.py` serves the routes, and `problems.py`
maps errors to HTTP statuses. `access.py` passes credentials to `api/access/`, and `cross_site.py` blocks requests from
other sites' pages. `bodies.py` and `connection.py` bound the size and duration of requests.
"""
