"""`raftsched calendar`, and the reading of calendar files."""
