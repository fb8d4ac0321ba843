"""The `raftsched` command line, built with click on top of the Python SDK.

Each group of subcommands has a directory or a module. `main.py` lists them all, and `main_group.py` imports only the
one that runs. `parsing/` turns typed values into Python values, and `printing/` formats output and errors.
"""
