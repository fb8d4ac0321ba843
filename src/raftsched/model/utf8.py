"""Cuts UTF-8 text between characters."""

_CONTINUATION_BYTES = bytes(range(0x80, 0xC0))


def first(data: bytes, max_bytes: int) -> bytes:
    """Returns the whole characters within the first `max_bytes`. `data` must begin with a whole character."""
    return data[:max_bytes].decode(errors="ignore").encode()


def last(data: bytes, max_bytes: int) -> bytes:
    """Returns at most the last `max_bytes`, from the first character that begins among them."""
    return data[max(0, len(data) - max_bytes) :].lstrip(_CONTINUATION_BYTES)
