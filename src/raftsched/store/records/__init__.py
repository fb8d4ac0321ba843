"""The layouts of alerts, the audit trail, the stored counts for metrics, the change feed and trace contexts."""
