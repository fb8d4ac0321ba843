"""The `raftsched` command, with a folder for each group of subcommands. `main.py` lists them, and loads only one."""
