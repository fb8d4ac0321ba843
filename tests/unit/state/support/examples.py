"""Chooses the number of examples for the costliest property tests."""

from tests.soak import examples


def few_examples(default: int, *, soak: int) -> int:
    """Returns `max_examples` for a test whose soak run needs more examples than `examples` would give it."""
    return default if examples(default) == default else soak
