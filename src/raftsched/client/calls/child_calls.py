"""Client methods for children, signals and journals. A handler spawns and waits through its context instead."""

from collections.abc import AsyncIterator
from typing import Any

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import InvalidField
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.failure_reports import PlainFailure, ResultNotJson
from raftsched.client.messages.fields import build
from raftsched.client.messages.names import key_fields
from raftsched.client.messages.results import decoder_of, encode_result, encoding_of, to_compact_json, value_or_bytes
from raftsched.client.types.journals import JournalEntry, ReplayPreview, journal_entry_value
from raftsched.client.types.values import Child
from raftsched.v1 import child_pb2


class ChildCalls(ClientPart):
    """The methods of Client for children, signals and journals."""

    def children(
        self,
        execution_id: int,
        *,
        spawn: int = 0,
        failed_only: bool = False,
        sample: bool = False,
        with_values: bool = False,
        page_size: int = 0,
        linearizable: bool = False,
    ) -> AsyncIterator[Child]:
        """Lists an execution's direct children, in the order of spawning. Raises ExecutionNotFound.

        `spawn` selects one spawn, by its number in the journal. With `sample`, the list has at most `page_size` of that
        spawn's children, and prefers the failed and unfinished ones. `with_values` sets `Child.value`.
        """
        request = build(
            child_pb2.ListChildrenRequest,
            execution_id=execution_id,
            spawn=spawn,
            failed_only=failed_only,
            sample=sample,
            with_results=with_values,
            page_size=page_size,
        )
        pages = self._pages(lambda stubs: stubs.children.ListChildren, request, linearizable)
        return self._items(pages, lambda page: map(_child_value, page.children))

    def journal(
        self, execution_id: int, *, start: int = 0, page_size: int = 0, linearizable: bool = False
    ) -> AsyncIterator[JournalEntry]:
        """Lists an execution's steps, spawns and waits in order, from the position `start`. Raises ExecutionNotFound.

        A replay that continues shares its dead letter's entries, so the dead letter lists their latest outcomes.
        """
        request = build(child_pb2.GetJournalRequest, execution_id=execution_id, start=start, page_size=page_size)
        pages = self._pages(lambda stubs: stubs.children.GetJournal, request, linearizable)
        return self._items(pages, lambda page: map(journal_entry_value, page.entries))

    async def preview_replay(self, execution_id: int, *, from_entry: str = "", afresh: bool = False) -> ReplayPreview:
        """Says what `replay` would do with this dead letter's journal, and changes nothing.

        With `from_entry` or `afresh`, it lists the finished steps that would run again. Without, it warns if the replay
        would be refused, or only repeat a stored error. Raises ExecutionNotFound, NotDeadLetter and InvalidField.
        """
        request = build(child_pb2.PreviewReplayRequest, execution_id=execution_id, from_entry=from_entry, afresh=afresh)
        request.read.CopyFrom(self._read(linearizable=True))
        return from_message(ReplayPreview, await self._call(lambda stubs: stubs.children.PreviewReplay, request))

    async def signal(self, job: int | str, name: str, value: Any = None) -> bool:
        """Sends a signal to a job that runs once. Its handler gets `value` from `context.wait(signal=name)`.

        The signal is kept, so the job need not be waiting or running yet. `value` is bytes, a str, or anything that a
        task takes as an argument, such as a dataclass, and may have 64 KiB. Safe to repeat: the call returns False if
        the signal had this value already. Raises SignalConflict if it has another value, and JobNotFound.
        """
        return await ClientRpc(self).signal(signal_request(name, value, **key_fields(job, self.namespace)))

    async def signal_execution(self, execution_id: int, name: str, value: Any = None) -> bool:
        """Works like `signal`, for one execution, such as that of a recurring job. Raises ExecutionNotFound."""
        return await ClientRpc(self).signal(signal_request(name, value, execution_id=execution_id))


def _child_value(child: child_pb2.Child) -> Child:
    return from_message(Child, child, value=value_or_bytes(child.result, child.encoding))


def _encoded(value: object) -> bytes:
    try:
        encoded = encode_result(value, "is", to_compact_json)
        # The encoder turns keys into strings, and replaces characters that are not Unicode.
        if isinstance(value, bytes | bytearray | memoryview) or decoder_of(object)(encoded) == value:
            return encoded
    except ResultNotJson as failure:
        if not isinstance(failure.__cause__, TypeError):
            raise
    # The import is lazy because it loads Pydantic, which a plain client does not need.
    from raftsched.client.tasks.signal_values import encode_typed

    return encode_result(encode_typed(value), "is")


def signal_request(signal: str, value: Any, /, **receiver: Any) -> child_pb2.SignalJobRequest:
    """Encodes a signal. Raises InvalidField."""
    try:
        encoded = _encoded(value)
    except PlainFailure as failure:
        raise InvalidField(str(failure), field="value") from None
    request = build(child_pb2.SignalJobRequest, **receiver, signal=signal, value=bytes(encoded))
    request.encoding = encoding_of(encoded)
    return request
