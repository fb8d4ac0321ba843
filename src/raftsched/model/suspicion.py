"""Isolates a poison execution, one that crashes its worker, from the others that the worker had leased.

A crashed worker cannot report the cause, so each crash raises the *suspicion* of all its executions. The higher an
execution's suspicion, the fewer other suspects share a worker with it. Innocent executions finish along the way, and
only the culprit crashes a worker while it runs alone. Progress or a long run starts the count again (losses.py).

| consecutive crashes | the next attempt runs                         | group size, if 4,096 were leased |
|---------------------|-----------------------------------------------|----------------------------------|
| 1                   | like any other: most crashes are unrelated    |                                  |
| 2                   | in a group of suspects, with ordinary work    | 256                              |
| 3                   | in a smaller group                            | 16                               |
| 4                   | as the only suspect, with ordinary work       | 1                                |
| 5                   | alone on its worker                           |                                  |
| 6                   | never: the execution becomes a dead letter    |                                  |

A group's size is a power of two. If the worker had n executions leased at the second crash, it is about n^(2/3), and at
most 256. The smaller group has about the square root of that size. A group of up to four skips row 3 of the table.

A suspicion is stored in one byte: the high four bits are the row of the table, and the low four bits are the base-2
logarithm of the group's size. The byte selects a PENDING execution's ready queue, so its top bit also serves as the
flag BORROWS.
"""

# An execution that crashes workers is isolated in shrinking groups. Running 4,096 suspects singly would take 4,096
# leases in a row, and halving the set a dozen more crashes. Groups of 256, 16 and 1 need about 50 leases and six
# crashes. The price: innocent suspects run with less concurrency.

NONE = 0x00
_ONCE = 0x10
_GROUP = 0x20
_SMALLER_GROUP = 0x30
_ONLY_SUSPECT = 0x40
ALONE = 0x50
# Flags a ready parent that may exceed concurrency limits (state/rules/executions/borrowing.py). No suspect and no
# leased execution has it.
BORROWS = 0x80
HIGHEST = BORROWS | _ONCE

_EXPONENT = 0x0F
_LARGEST_EXPONENT = 8
# A group of up to four is not subdivided, because that would cost another crash for little gain.
_SMALL_EXPONENT = 2


def is_suspect(suspicion: int) -> bool:
    """Whether an execution with this suspicion runs in isolation."""
    return _ONCE < suspicion < BORROWS


def is_queued_apart(suspicion: int) -> bool:
    """Whether an execution with this suspicion is queued and leased separately from ordinary executions."""
    return suspicion > _ONCE


def group_size(suspicion: int) -> int:
    """Returns the maximum number of suspects that a worker may lease at once, if one has this suspicion."""
    return 1 << (suspicion & _EXPONENT)


def after_crash(suspicion: int, leased: int) -> int:
    """Returns the next suspicion after the crash of a worker with `leased` executions.

    `suspicion` must be below ALONE.
    """
    exponent = suspicion & _EXPONENT
    if suspicion == NONE:
        return _ONCE
    if suspicion == _ONCE:
        return _GROUP | min(leased.bit_length() * 2 // 3, _LARGEST_EXPONENT)
    if suspicion < _SMALLER_GROUP and exponent > _SMALL_EXPONENT:
        return _SMALLER_GROUP | exponent // 2
    return _ONLY_SUSPECT if suspicion < _ONLY_SUSPECT else ALONE
