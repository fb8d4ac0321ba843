"""Finds the execution that kills its worker among all that the worker held.

A dead worker says nothing, so each crash raises the suspicion of everything it held. The more suspect an execution is,
the fewer suspects share a worker with it. Bystanders finish on the way; only the culprit crashes a worker alone.

| crashes in a row | the next run                                   | after a crash of 4,096 |
|------------------|------------------------------------------------|------------------------|
| 1                | like any other: most crashes have other causes |                        |
| 2                | in a group of suspects, beside ordinary work   | 256                    |
| 3                | in a smaller group                             | 16                     |
| 4                | as the only suspect, beside ordinary work      | 1                      |
| 5                | alone on its worker                            |                        |
| 6                | none: it is a dead letter                      |                        |

Small groups skip a step. A suspicion is one byte: the step, and in the low four bits the exponent of the group's size.
"""

NONE = 0x00
_ONCE = 0x10
_GROUP = 0x20
_SMALLER_GROUP = 0x30
_ONLY_SUSPECT = 0x40
ALONE = 0x50

_EXPONENT = 0x0F
_LARGEST_EXPONENT = 8
# Groups of up to four are not worth another crash to divide them.
_SMALL_EXPONENT = 2


def is_suspect(suspicion: int) -> bool:
    """Whether such an execution waits and is leased apart from ordinary ones."""
    return suspicion > _ONCE


def group_size(suspicion: int) -> int:
    """The most suspects that a worker may hold while it holds this one."""
    return 1 << (suspicion & _EXPONENT)


def after_crash(suspicion: int, held: int) -> int:
    """The suspicion, below ALONE so far, after the crash of a worker that held `held` executions."""
    exponent = suspicion & _EXPONENT
    if suspicion == NONE:
        return _ONCE
    if suspicion == _ONCE:
        return _GROUP | min(held.bit_length() * 2 // 3, _LARGEST_EXPONENT)
    if suspicion < _SMALLER_GROUP and exponent > _SMALL_EXPONENT:
        return _SMALLER_GROUP | exponent // 2
    return _ONLY_SUSPECT if suspicion < _ONLY_SUSPECT else ALONE
