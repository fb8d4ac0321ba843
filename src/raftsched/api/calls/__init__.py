"""Code that all API calls share: admission control, caller identity, validation, request ids and error mapping."""
