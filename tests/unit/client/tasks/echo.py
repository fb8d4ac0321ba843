"""A task that returns its argument, for any annotation, and some types to try it with."""

from dataclasses import dataclass, field
from typing import Any

from raftsched.client import Task, Worker


@dataclass
class Cat:
    name: str


@dataclass
class Picture:
    content: bytes
    size_bytes: int = field(init=False)

    def __post_init__(self) -> None:
        self.size_bytes = len(self.content)


def echo_of(annotation: Any) -> Task[..., Any]:
    def echo(value: Any) -> Any:
        return value

    echo.__annotations__ = {"value": annotation, "return": annotation}
    return Worker().task(echo)


def run(task: Task[..., Any], payload: bytes) -> Any:
    return task.decode_result(task._body.run(None, payload) or b"")
