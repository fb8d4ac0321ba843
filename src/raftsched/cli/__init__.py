"""The `raftsched` command, with a directory for each group of subcommands. `main.py` lists them, and loads only one."""
