"""A node's certificates and cluster secrets: the checks of their files, their renewal and their expiry."""
