"""Warns about arguments that the SDK accepts, but that may not mean what the caller intended."""

import sys
import warnings
from collections.abc import Mapping

# On the wire, a 0 in these fields of a retry policy means "unset".
_MEANING_OF_ZERO = {
    "max_attempts": "the default of 3 attempts; pass 1 for no retries",
    "multiplier": "the default of 2; pass 1 for a constant delay",
}


class InputWarning(UserWarning):
    """An argument is accepted, but may not mean what the caller intended. An example is `RetryPolicy(max_attempts=0)`.

    To raise such warnings as exceptions, call `warnings.simplefilter("error", InputWarning)`.
    """


def warn_about_retry_zeros(retry: object, depth: int) -> None:
    """Issues an InputWarning for each 0 that selects a default, if `retry` is a mapping of RetryPolicy fields.

    `depth` is the number of stack frames between this function and the application's code. Nothing is issued if that
    code is part of raftsched: the command line has its own warnings, and the SDK's internal calls would repeat one.
    """
    if not isinstance(retry, Mapping) or not (zeros := [name for name in _MEANING_OF_ZERO if retry.get(name) == 0]):
        return
    level = depth + 1
    # `dataclasses.replace` constructs a policy on behalf of its caller, so its stack frames are skipped, and the
    # warning points to that caller.
    while (package := _package_at(level)) == "dataclasses":
        level += 1
    if package != "raftsched":
        for name in zeros:
            warnings.warn(f"{name}=0 means {_MEANING_OF_ZERO[name]}", InputWarning, stacklevel=level + 1)


def _package_at(level: int) -> str:
    """Returns the top-level package of the code that is `level` frames above the caller, or "" if there is none."""
    try:
        return str(sys._getframe(level + 1).f_globals.get("__name__")).partition(".")[0]
    except ValueError:
        return ""
