"""A fake Route that records the messages sent on it."""

from raftsched.v1 import worker_pb2


class Stream:
    def __init__(self) -> None:
        self.messages: list[worker_pb2.WorkerMessage] = []

    def send(self, message: worker_pb2.WorkerMessage, **_options: bool) -> None:
        copy = worker_pb2.WorkerMessage()
        copy.CopyFrom(message)
        self.messages.append(copy)
