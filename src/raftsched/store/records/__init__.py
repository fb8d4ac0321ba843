"""The rows of alerts, the audit trail, the census, the change feed and traces."""
