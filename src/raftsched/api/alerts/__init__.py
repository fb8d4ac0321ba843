"""The alert service, and the delivery of alerts: `courier.py` decides the order and the retries."""
