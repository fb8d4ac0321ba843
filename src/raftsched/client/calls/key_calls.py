"""Client methods for deduplication keys. Handlers normally use `Context.dedup` instead.

A handler claims such a key before a side effect and completes it afterwards, so that a second attempt can skip the side
effect.
"""

from collections import deque
from collections.abc import Mapping
from datetime import timedelta
from functools import lru_cache

from raftsched.client.calls.coalescing import BULK_KEYS, Bulk, Pending
from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import from_refusal
from raftsched.client.messages import convert
from raftsched.client.messages.fields import assign, build, require, set_duration
from raftsched.client.transport import request_ids
from raftsched.client.types.values import KeyClaim
from raftsched.v1 import dedup_pb2


class KeyCalls(ClientPart):
    """The deduplication key methods of Client. Concurrent calls are coalesced into bulk requests."""

    async def claim_key(
        self,
        key: str,
        *,
        execution_id: int,
        token: int,
        namespace: str = "",
        keep: timedelta | float | None = None,
        keep_while_unfinished: bool = False,
        records_start: bool = False,
    ) -> KeyClaim:
        """Claims a deduplication key for the attempt with this execution id and fencing token. Safe to repeat.

        The first attempt to claim the key gets `claimed`. If its lease ends before it completes the key, the next claim
        succeeds. The key is stored for `keep` after its last change, 7 days by default. Raises LeaseOver if the
        caller's own lease has ended.

        Without `keep`, or with `keep_while_unfinished`, the key also stays while the execution is unfinished or can be
        replayed.

        With `records_start`, the claim also completes the key, which stays until the execution has ended. See
        `Context.claim_start`.
        """
        request = build(
            dedup_pb2.ClaimRequest,
            namespace=namespace or self.namespace,
            key=key,
            execution_id=execution_id,
            token=token,
        )
        if keep_while_unfinished:
            request.keep_while_unfinished = True
        if records_start:
            request.records_start = True
        if keep is not None:
            set_duration(request.keep, keep, "keep")
        return await self._claim(request)

    async def _claim(self, request: dedup_pb2.ClaimRequest) -> KeyClaim:
        response = await self._keys.call(lambda stubs: stubs.dedup.Claim, request)
        self._index = max(self._index, response.index)
        return _claim_value(response.SerializeToString())

    async def complete_key(self, key: str, *, token: int, result: bytes = b"", namespace: str = "") -> None:
        """Records a claimed key as completed. Later claims receive `result`, which may have up to 64 KiB.

        Safe to repeat. Raises KeyNotOwned if another attempt has claimed the key since.
        """
        request = build(
            dedup_pb2.CompleteRequest, namespace=namespace or self.namespace, key=key, token=token, result=result
        )
        response = await self._keys.call(lambda stubs: stubs.dedup.Complete, request)
        self._index = max(self._index, response.index)

    async def put_keys(self, values: Mapping[str, bytes], *, keep: timedelta | float | None = None) -> None:
        """Stores deduplication keys as completed, so that `Context.dedup` finds them done. Safe to repeat.

        Each value, of up to 64 KiB, replaces the key's earlier result, and stays for `keep`: 7 days by default, and at
        most a year. A handler that is inside its `dedup` block continues, but its result is dropped. The keys are not
        stored atomically, so after an error some of them may be stored.

        It needs the role editor. Raises DisksNearlyFull, and InvalidField for the key of a step or
        for one that `Context.claim_start` has recorded.
        """
        require(values, Mapping, "values")
        put = dedup_pb2.KeyPut(request_id=self._request_id(None))
        if keep is not None:
            set_duration(put.keep, keep, "keep")
        left = deque[Pending]()
        for key, value in values.items():
            completion = build(dedup_pb2.CompleteRequest, namespace=self.namespace, key=key, put=put)
            assign(completion, "result", value, f"values[{key!r}]")
            left.append(Pending(completion))
        # Puts bypass the coalescer, because a refusal for the role or the disks would hit the claims in the same call.
        while completions := [one.request for one in Bulk.take(left, BULK_KEYS)]:
            request = dedup_pb2.BulkChangeKeysRequest(completions=completions)
            response = await self._pool.call(
                lambda stubs: stubs.dedup.BulkChangeKeys, request, timeout_s=self._timeout_s, mutates=True
            )
            for completion, outcome in zip(completions, response.outcomes, strict=True):
                if outcome.HasField("error"):
                    error = from_refusal(outcome.error)
                    error.add_note(f"The key is {completion.key!r}.")
                    raise error
                self._index = max(self._index, outcome.completion.index)
        request_ids.succeeded(put.request_id)

    async def get_key(self, key: str, *, namespace: str = "") -> bytes | None:
        """Returns the value of a deduplication key; None unless the key is completed and has not expired.

        The read is linearizable, and takes no Raft commit of its own. It needs the role worker or editor.
        Raises InvalidField for the key of a step, and for a value above 64 KiB, which `read_keys` returns.
        """
        request = build(dedup_pb2.ClaimRequest, namespace=namespace or self.namespace, key=key, read_only=True)
        response = await self._keys.call(lambda stubs: stubs.dedup.Claim, request)
        self._index = max(self._index, response.index)
        return response.result if response.completed else None


@lru_cache(maxsize=4)
def _claim_value(response: bytes) -> KeyClaim:
    """Decodes a ClaimResponse. It is cached because the claims of one bulk call usually get identical responses."""
    return convert.claim_value(dedup_pb2.ClaimResponse.FromString(response))
