"""Provides `is_list`, which tests whether a protobuf field is repeated, in all supported versions of protobuf."""

from collections.abc import Callable
from operator import attrgetter
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.duration_pb2 import Duration


def _has_repeated_label(field: Any) -> bool:
    return bool(field.label == FieldDescriptor.LABEL_REPEATED)


# Whether a field is repeated, which includes maps. protobuf 5 has only `label`, and protobuf 7 only `is_repeated`.
is_list: Callable[[Any], bool] = (
    attrgetter("is_repeated") if hasattr(Duration.DESCRIPTOR.fields[0], "is_repeated") else _has_repeated_label
)
