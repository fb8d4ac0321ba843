"""Code that all API calls share: admission control, caller identity, request ids and error mapping."""
