"""ChildService, and the validation of its requests. The rules are in `state/rules/children/`."""
