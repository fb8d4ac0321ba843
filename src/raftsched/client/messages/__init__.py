"""Conversions between the SDK's values and protobuf messages, and the decorator of those values' classes."""
