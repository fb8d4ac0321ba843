"""`raftsched apply`: decides how an application's files are read, and brings them to the cluster.

documents.py picks a format's reader, within the bounds of outline.py. layout.py gives each key its shape (shapes.py),
and manifest.py gathers the resources. Workflow files use the same reader and shapes.
"""
