"""The answer to the declaration of a queue, which has the queue's length."""

from collections.abc import Callable, Iterator
from functools import cached_property
from typing import Any

from amqp.protocol import queue_declare_ok_t


class LazyDeclaration:
    """Stands for a `queue_declare_ok_t`, and counts the messages only when somebody reads more than the name."""

    def __init__(self, queue: str, count: Callable[[], int]) -> None:
        self.queue = queue
        self._count = count

    @cached_property
    def _answer(self) -> queue_declare_ok_t:
        return queue_declare_ok_t(self.queue, self._count(), 0)

    def __getattr__(self, name: str) -> Any:
        if not hasattr(queue_declare_ok_t, name):
            raise AttributeError(name)
        return getattr(self._answer, name)

    def __getitem__(self, position: int | slice) -> Any:
        return self.queue if position == 0 else self._answer[position]

    def __iter__(self) -> Iterator[Any]:
        return iter(self._answer)

    def __len__(self) -> int:
        return len(queue_declare_ok_t._fields)

    def __eq__(self, other: object) -> bool:
        return bool(self._answer == other)

    def __hash__(self) -> int:
        return hash(self._answer)

    def __repr__(self) -> str:
        return repr(self._answer)
