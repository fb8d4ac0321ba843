"""The enums of the API, which proto/generate.py writes from the .proto files.

Import each from the SDK module of the same name, as in `from raftsched.client.access import Role`. That module is the
enum's `__module__`, so that every release can read its pickles.
"""

from enum import StrEnum
from typing import Self


class _AnyCase(StrEnum):
    @classmethod
    def _missing_(cls, value: object) -> Self | None:
        return cls.__members__.get(str(value).upper())
