"""Reads the signatures and annotations of an application's functions, whose names need not all be defined.

From Python 3.14 on, annotations are evaluated when they are first read. `inspect.signature` and `__annotations__` then
raise NameError for a class that is defined later, or imported under TYPE_CHECKING. Here such a name is a ForwardRef,
which `typing.get_type_hints` resolves like a quoted name.
"""

import inspect
import sys
from collections.abc import Callable
from typing import Any

if sys.version_info >= (3, 14):
    from annotationlib import Format

    def signature_of(function: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
        return inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF)

    def annotations_of(function: Callable[..., Any]) -> dict[str, Any]:
        return inspect.get_annotations(function, format=Format.FORWARDREF)

else:
    signature_of = inspect.signature
    annotations_of = inspect.get_annotations
