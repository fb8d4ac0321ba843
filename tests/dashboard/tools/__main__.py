"""Formats the dashboard's files, lints them and checks their types: `python -m tests.dashboard.tools`."""

from tests.dashboard.tools import check_style, check_types

try:
    print(check_style("--write"), check_types(), sep="", end="")
except AssertionError as findings:
    raise SystemExit(str(findings)) from None
