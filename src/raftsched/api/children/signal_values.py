"""Compares signal values by their meaning, because each sender has its own way to write the same value.

For example, Go sorts a map's keys, JavaScript writes 1.0 as 1, and REST sends a string as JSON where SDKs send text.
The state machine compares only bytes: the limits of a JSON parser may differ between replicas.
"""

import json
from decimal import Decimal

from raftsched.v1.execution_pb2 import RESULT_ENCODING_JSON, RESULT_ENCODING_TEXT, RESULT_ENCODING_UNSPECIFIED


def are_equal(first: tuple[int, bytes], second: tuple[int, bytes]) -> bool:
    """Takes two pairs of an encoding and a value. A value that cannot be decoded is compared by its bytes."""
    try:
        return _decoded(*first) == _decoded(*second)
    except (ValueError, ArithmeticError, RecursionError):
        return first == second


def _decoded(encoding: int, value: bytes) -> object:
    if encoding == RESULT_ENCODING_JSON:
        return json.loads(value, parse_int=_number, parse_float=_number)
    if encoding == RESULT_ENCODING_TEXT:
        return value.decode()
    return None if encoding == RESULT_ENCODING_UNSPECIFIED and not value else (encoding, value)


def _number(text: str) -> tuple[Decimal]:
    # A bare 1 would equal True.
    return (Decimal(text),)
