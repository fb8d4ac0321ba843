"""Converts between the SDK's values and protobuf messages. `frozen.py` has the decorator that defines those values."""
