"""The alert API, and the delivery of alerts by webhook and e-mail.

The state machine raises alerts and queues their messages. `delivery_loop.py` decides when each message is sent or
retried, and `sender.py` makes one attempt. `texts.py` words a message from the alert and its `details.py`, in which
`redaction.py` has masked the secrets.
"""
