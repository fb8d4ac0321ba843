"""Finds the messages whose arguments Celery keeps out of its logs, so that their jobs do not show them either.

Every task has the headers `argsrepr` and `kwargsrepr`. Only if the sender has chosen their text does Celery also copy
them into the message's properties, like any option of `apply_async`.
"""

from celery import current_task

from raftsched.celery.messages import Message
from raftsched.celery.retries import is_retry

_OPTIONS = ("argsrepr", "kwargsrepr")
# The end of both names.
_NAME_END = "argsrepr"


def has_hidden_arguments(message: Message) -> bool:
    """Also true if a callback, or a later task of the chain, has them: its signature is in this message's body."""
    body, properties = message["body"], message["properties"]
    if any(properties.get(name) is not None for name in _OPTIONS):
        return True
    return (_NAME_END if isinstance(body, str) else _NAME_END.encode()) in body


def without_reprs(message: Message) -> Message:
    """Returns the message without the texts of its arguments that Celery has generated."""
    generated = [name for name in _OPTIONS if name in message["headers"] and message["properties"].get(name) is None]
    return message | {"headers": message["headers"] | dict.fromkeys(generated, "(hidden)")}


def keep_hidden_in_retry(message: Message) -> Message:
    """Returns the message with the running task's `argsrepr` and `kwargsrepr` if it is its retry, which drops them."""
    if not is_retry(message):
        return message
    earlier, headers, properties = current_task.request.properties or {}, message["headers"], message["properties"]
    lost = {name: earlier[name] for name in _OPTIONS if earlier.get(name) is not None and properties.get(name) is None}
    return message | {"headers": headers | lost, "properties": properties | lost}
