"""The enums of the API, which proto/generate.py writes from the .proto files.

Import each from the module of the same name in `types/`. That module gives the enum its released `__module__`, so that
every release can read its pickles.
"""

from enum import StrEnum
from typing import Self


class _AnyCase(StrEnum):
    @classmethod
    def _missing_(cls, value: object) -> Self | None:
        return cls.__members__.get(str(value).upper())
