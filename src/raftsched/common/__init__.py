"""Helpers that the SDK and every layer may import. They import nothing else of this package."""
