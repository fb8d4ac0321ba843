"""Conversions between the SDK's values and protobuf messages."""
