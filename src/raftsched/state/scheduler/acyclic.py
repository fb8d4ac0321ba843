"""Hides objects that cannot be part of a reference cycle from Python's cyclic garbage collector.

A full collection stops all threads while it visits every *tracked* container, so its pause would grow with a backlog.
An untracked object is still freed by reference counting. CPython itself untracks tuples of numbers in the same way.
`gc.freeze` is no alternative: it exempts all live objects, including cycles that become garbage later.
"""

import ctypes
import gc

_UNTRACK = ctypes.PYFUNCTYPE(None, ctypes.py_object)(("PyObject_GC_UnTrack", ctypes.pythonapi))


def untrack(*containers: object) -> None:
    """Untracks lists, dicts, or instances of classes with `__slots__`.

    Nothing that a container refers to may ever lead back to it, because such a cycle would never be freed. Before
    Python 3.14, a dict is tracked again whenever a container is put into it.
    """
    for container in filter(gc.is_tracked, containers):
        _UNTRACK(container)
