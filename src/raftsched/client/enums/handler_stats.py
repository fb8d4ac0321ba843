# Generated from the .proto files by proto/generate.py. DO NOT EDIT!
from enum import StrEnum


class HandlerOrder(StrEnum):
    """What comes first in a list of handlers. Ties go to the handler with more slot time.

    * UNSPECIFIED: The same as SLOWDOWN.
    * SLOWDOWN: The largest Slowdown.factor.
    * NAME: By namespace, and then by handler.
    """

    __module__ = "raftsched.client.types.handler_stats"

    UNSPECIFIED = "UNSPECIFIED"
    SLOWDOWN = "SLOWDOWN"
    SLOT_TIME = "SLOT_TIME"
    RATE = "RATE"
    FAILURES = "FAILURES"
    WAIT = "WAIT"
    MEDIAN = "MEDIAN"
    P95 = "P95"
    NAME = "NAME"
