"""Keeps the import path that Client had in release 0.1.0. The class is defined in async_client.py."""

from raftsched.client.async_client import Client
from raftsched.client.calls.execution_calls import BATCH_REPLAYS

__all__ = ["BATCH_REPLAYS", "Client"]
