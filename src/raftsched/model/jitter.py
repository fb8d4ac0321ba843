"""Computes jitter by hashing ids, so that delays look random but are the same on every replica."""

_MASK = (1 << 64) - 1


def mix64(value: int) -> int:
    """Returns a 64-bit hash: the output function of SplitMix64 (Steele, Lea, Flood 2014), in the public domain."""
    value = (value + 0x9E3779B97F4A7C15) & _MASK
    value = ((value ^ (value >> 30)) * 0xBF58476D1CE4E5B9) & _MASK
    value = ((value ^ (value >> 27)) * 0x94D049BB133111EB) & _MASK
    return value ^ (value >> 31)


def job_jitter_ms(job_id: int, window_ms: int, early_ms: int = 0) -> int:
    """Returns the offset of a job's due times from its ticks, from `-early_ms` to `window_ms` inclusive.

    The offset is the same for every occurrence, so that occurrences keep the order and the spacing of their ticks.
    """
    if window_ms <= 0:
        return 0
    return mix64(job_id) % (early_ms + window_ms + 1) - early_ms
