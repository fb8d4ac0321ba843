"""The alert service, and the delivery of alerts: `delivery_loop.py` decides the order and the retries."""
