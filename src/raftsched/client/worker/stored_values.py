"""Checks the values that a flow has stored and not used yet against new code: its cleanups and its unread signals.

No dry run reads them. A signal's type is an argument of a wait, which the signal's own flow may not have come to. The
other flows of its handler then stand in, so this check follows all dry runs.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from functools import cached_property
from typing import TYPE_CHECKING

from raftsched.client.errors import InvalidField
from raftsched.client.messages.failure_reports import report_of
from raftsched.client.messages.results import with_encoding
from raftsched.client.worker.app import App
from raftsched.client.worker.dry_run import Problem
from raftsched.v1.child_pb2 import JournalEntry

if TYPE_CHECKING:
    from raftsched.client.tasks.codec import Codec

# The limit of GetJournalRequest.signals.
_MAX_NAMES = 100


class SignalTypes:
    """The types that the dry runs of one handler have declared for signals. Add all runs before the first question."""

    def __init__(self) -> None:
        self._runs: Counter[str] = Counter()
        self._codecs: defaultdict[str, dict[Codec, None]] = defaultdict(dict)

    def add(self, declared: "Mapping[str, Codec]") -> None:
        self._runs.update(declared.keys())
        for name, codec in declared.items():
            self._codecs[name][codec] = None

    @cached_property
    def _usual_names(self) -> list[str]:
        return [name for name, _ in self._runs.most_common(_MAX_NAMES)]

    def names_for(self, own: "dict[str, Codec]") -> list[str]:
        """Returns the signals to ask for, for a flow whose run has declared these types."""
        return [*dict.fromkeys([*reversed(own), *self._usual_names])][:_MAX_NAMES]

    def problem(self, signal: JournalEntry, own: "Mapping[str, Codec]") -> Problem | None:
        """A signal must fit its own flow's type, or else any of the other flows' types."""
        codecs: Iterable[Codec] = [own[signal.signal]] if signal.signal in own else self._codecs[signal.signal]
        problem = None
        for codec in codecs:
            try:
                codec.decode_signal(with_encoding(signal.value, signal.encoding))
            except InvalidField as error:
                problem = Problem(f"The flow has an unread signal that no longer fits: {error}", would_fail=True)
            else:
                return None
        return problem


def arguments_problem(app: App, cleanup: JournalEntry) -> Problem | None:
    """Only a task declares its arguments."""
    try:
        if task := app.tasks.get(cleanup.handler):
            task.arguments(cleanup.value)
    except Exception as error:  # noqa: BLE001 - a validator may raise anything, which would fail the cleanup too
        return Problem(f"After a cancel, the cleanup {cleanup.handler} would fail: {report_of(error).error}", True)
    return None
