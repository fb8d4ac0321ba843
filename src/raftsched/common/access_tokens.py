"""Generates access tokens, for nodes, commands and the SDK alike."""

import secrets

# Every generated token begins with this, so that `masking.py` and secret scanners can find it.
TOKEN_PREFIX = "rst_"
_RANDOM_BYTES = 32


def new_token() -> str:
    return TOKEN_PREFIX + secrets.token_hex(_RANDOM_BYTES)
