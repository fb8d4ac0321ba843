"""What this package's own adapters use of the clients, beyond their public methods. It may change in any release."""
