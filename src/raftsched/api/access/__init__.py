"""Authentication and authorization of API calls.

A caller's *grant* is its role, optionally restricted to one namespace and to certain queues. `identities.py` finds the
caller and its grant, and `required_roles.py` lists the role that each call needs. `request_scope.py` restricts a
request to the grant's namespace and queues, and `response_filter.py` removes other namespaces from the response.
`guard.py` applies all of these to every call.

`model/grant_changes.py` decides who may change a grant, and protects the last admin.
"""
