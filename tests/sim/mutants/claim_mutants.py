"""Bugs in start claims and in a session's grace time, which tests/sim/own_starts.py must detect."""

from contextlib import AbstractContextManager
from unittest import mock

from raftsched.client.worker.ack_buffer import AckBuffer
from raftsched.model import limits
from raftsched.state.commands import claim_starts


def lists_no_outcomes() -> AbstractContextManager[object]:
    return mock.patch.object(AckBuffer, "unconfirmed_leases", return_value=set())


def stores_no_start_record() -> AbstractContextManager[object]:
    return mock.patch.object(claim_starts, "_change_keys")


def shortens_the_grace_time() -> AbstractContextManager[object]:
    return mock.patch.object(limits, "AT_MOST_ONCE_GRACE_MAX_MS", 5_000)
