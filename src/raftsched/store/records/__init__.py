"""The layouts of alerts, the audit trail, the counts for metrics, the log of events for clients, and trace contexts."""
