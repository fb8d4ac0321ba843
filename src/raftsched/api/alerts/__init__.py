"""The alert service, and the delivery of alerts by webhook and e-mail."""
