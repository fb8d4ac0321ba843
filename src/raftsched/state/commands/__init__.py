"""Commands: each file checks and applies one command, or a few that belong together."""
