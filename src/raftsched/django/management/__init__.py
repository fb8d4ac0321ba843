"""The package in which Django finds management commands."""
