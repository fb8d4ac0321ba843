"""A sender that only collects, for tests that deliver the sends themselves."""

from raftsched.client import Outgoing


class Collected(list[Outgoing]):
    send = list.append
