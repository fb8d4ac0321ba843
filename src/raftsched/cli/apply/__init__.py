"""`raftsched apply`: reads an application's TOML, YAML or JSON files, and makes the cluster match them.

`documents.py` parses a file in the format that its suffix names, and `outline.py` checks its size. `file_schema.py`
defines the allowed keys, using the types in `value_types.py`. `manifest.py` collects the resources (jobs, workflows,
calendars and limits) of all files. It expands jobs with `hosts.py`, and checks them with `payload_checks.py`.
`workflow create` reuses the JSON reader and the job schema.
"""
