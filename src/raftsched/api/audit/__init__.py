"""The audit trail: the descriptions that calls get on their way in, and the service that lists them."""
