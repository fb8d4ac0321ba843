"""A midnight as applications make it: jobs of many kinds that come due together."""
