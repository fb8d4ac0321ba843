"""The enums of the API, which proto/generate.py writes from the .proto files.

Import each from the module of the same name in `types/`, which is also its `__module__`.
"""

from enum import StrEnum
from typing import Self


class _AnyCase(StrEnum):
    @classmethod
    def _missing_(cls, value: object) -> Self | None:
        return cls.__members__.get(str(value).upper())
