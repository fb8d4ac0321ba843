"""A listener for engines that run without an event loop."""

from raftsched.state.results import LeaseEnded


class NullListener:
    """A listener that ignores all notifications."""

    def lease_ended(self, ended: LeaseEnded) -> None:
        pass

    def session_ended(self, session: int) -> None:
        pass
