"""CalendarService: stores, reads and deletes calendars.

A calendar is a named set of days and time windows, such as holidays. A cron schedule that uses it either skips the
ticks inside the calendar, or moves them to the next day that the calendar does not cover.
"""

import hashlib
from collections.abc import Callable

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import once
from raftsched.api.core_gate import CoreGate
from raftsched.api.search.paging import Listing, decode_text_token, encode_text_token, page_size
from raftsched.inputs import validate
from raftsched.inputs.settings import DEFAULT_NAMESPACE
from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.calendars import day_number
from raftsched.model.errors import CalendarChanged, CalendarNotFound, EtagMismatch, InvalidField
from raftsched.state.queries.calendars import get_calendar, list_calendars
from raftsched.state.rules.requests.request_ids import was_applied
from raftsched.store.jobs.calendar_rows import CalendarRecord
from raftsched.v1 import calendar_pb2, calendar_pb2_grpc, job_pb2

# How many times a change is attempted. It is retried if another caller changes the calendar between the read and the
# write.
ROUNDS = 4
_LINEARIZABLE = job_pb2.ReadOptions(linearizable=True)


class CalendarService(calendar_pb2_grpc.CalendarServiceServicer):
    """The gRPC servicer for calendars."""

    def __init__(self, gate: CoreGate) -> None:
        self._gate = gate
        self._core = gate.core

    async def PutCalendar(
        self, request: calendar_pb2.PutCalendarRequest, context: RpcContext
    ) -> calendar_pb2.PutCalendarResponse:
        calendar = checked_calendar(request.calendar)
        named = once(request, "calendar", calendar.namespace, calendar.name)
        serialized = calendar.SerializeToString(deterministic=True)

        def command(stored: CalendarRecord | None) -> command_pb2.Command:
            put = command_pb2.PutCalendar(calendar=serialized, replaced=stored.version if stored is not None else 0)
            return command_pb2.Command(put_calendar=put, once=named)

        await self._change(calendar.namespace, calendar.name, command, named, request, context)
        return calendar_pb2.PutCalendarResponse(calendar=_with_etag(calendar), index=self._gate.response_index)

    async def GetCalendar(
        self, request: calendar_pb2.GetCalendarRequest, context: RpcContext
    ) -> calendar_pb2.GetCalendarResponse:
        namespace = _checked_namespace(request.namespace)
        validate.check_namespace(request.name, "name")
        await self._gate.wait_readable(request.read, context)
        with self._core.store.read() as view:
            record = get_calendar(view, namespace, request.name)
            if record is None:
                raise CalendarNotFound(namespace=namespace, calendar=request.name)
            return calendar_pb2.GetCalendarResponse(
                calendar=_with_etag(record.message), index=view.state().applied_index
            )

    async def ListCalendars(
        self, request: calendar_pb2.ListCalendarsRequest, context: RpcContext
    ) -> calendar_pb2.ListCalendarsResponse:
        namespace = _checked_namespace(request.namespace)
        limit, scope = page_size(request.page_size), namespace.encode()
        after = decode_text_token(request.page_token, Listing.CALENDARS, scope)
        await self._gate.wait_readable(request.read, context)
        with self._core.store.read() as view:
            page = list_calendars(view, namespace, after=after, limit=limit)
            return calendar_pb2.ListCalendarsResponse(
                calendars=[_with_etag(record.message) for record in page.items],
                next_page_token=encode_text_token(Listing.CALENDARS, scope, page.next) if page.next else "",
                index=view.state().applied_index,
            )

    async def DeleteCalendar(
        self, request: calendar_pb2.DeleteCalendarRequest, context: RpcContext
    ) -> calendar_pb2.DeleteCalendarResponse:
        namespace = _checked_namespace(request.namespace)
        validate.check_namespace(request.name, "name")
        named = once(request, "calendar", namespace, request.name)

        def command(stored: CalendarRecord | None) -> command_pb2.Command:
            if stored is None:
                raise CalendarNotFound(namespace=namespace, calendar=request.name)
            delete = command_pb2.DeleteCalendar(namespace=namespace, name=request.name, replaced=stored.version)
            return command_pb2.Command(delete_calendar=delete, once=named)

        await self._change(namespace, request.name, command, named, request, context)
        return calendar_pb2.DeleteCalendarResponse(index=self._gate.response_index)

    async def _change(
        self,
        namespace: str,
        name: str,
        command: Callable[[CalendarRecord | None], command_pb2.Command],
        named: command_pb2.Once | None,
        request: calendar_pb2.PutCalendarRequest | calendar_pb2.DeleteCalendarRequest,
        context: RpcContext,
    ) -> None:
        """Reads the calendar, builds a command from it, and submits that. Retries if the calendar has changed in
        between.

        Does nothing if the request has already been applied. Raises EtagMismatch.
        """
        for left in reversed(range(ROUNDS)):
            await self._gate.wait_readable(_LINEARIZABLE, context)
            with self._core.store.read() as view:
                if named is not None and was_applied(view, named):
                    return
                stored = get_calendar(view, namespace, name)
            if request.HasField("expected_etag") and request.expected_etag != (_etag(stored.message) if stored else ""):
                raise EtagMismatch("The calendar has changed since it was read; read it again.", field="expected_etag")
            try:
                await self._gate.submit(command(stored), context)
            except CalendarChanged:
                if not left:
                    raise
            else:
                return


def _etag(calendar: calendar_pb2.Calendar) -> str:
    return hashlib.blake2b(calendar.SerializeToString(deterministic=True), digest_size=8).hexdigest()


def _with_etag(calendar: calendar_pb2.Calendar) -> calendar_pb2.Calendar:
    shown = calendar_pb2.Calendar(etag=_etag(calendar))
    shown.MergeFrom(calendar)
    return shown


def checked_calendar(given: calendar_pb2.Calendar) -> calendar_pb2.Calendar:
    """Validates a calendar, and returns it with sorted, deduplicated dates and windows. Raises InvalidField."""
    calendar = calendar_pb2.Calendar(
        namespace=_checked_namespace(given.namespace, "calendar.namespace"), name=given.name
    )
    validate.check_namespace(given.name, "calendar.name")
    for field, limit in (("dates", limits.CALENDAR_DATES_MAX), ("windows", limits.CALENDAR_WINDOWS_MAX)):
        count = len(getattr(given, field))
        if count > limit:
            raise InvalidField(
                f"{count:,} are too many; at most {limit:,} are allowed", field=f"calendar.{field}", limit=str(limit)
            )
    for number, text in enumerate(given.dates):
        try:
            day_number(text)
        except ValueError:
            raise InvalidField(
                f"`{text[:20]}` is not a day such as 2026-12-25", field=f"calendar.dates[{number}]"
            ) from None
    calendar.dates.extend(sorted(set(given.dates)))
    windows = set()
    for number, window in enumerate(given.windows):
        field = f"calendar.windows[{number}]"
        start_ms = validate.timestamp_ms(window.start, f"{field}.start")
        end_ms = validate.timestamp_ms(window.end, f"{field}.end")
        if not window.HasField("start") or not window.HasField("end") or end_ms <= start_ms:
            raise InvalidField("the end must be later than the start", field=f"{field}.end")
        if end_ms - start_ms > limits.CALENDAR_WINDOW_MAX_MS:
            raise InvalidField(
                "a window lasts at most 50 years; pause jobs to stop them indefinitely", field=f"{field}.end"
            )
        windows.add((start_ms, end_ms))
    for start_ms, end_ms in sorted(windows):
        added = calendar.windows.add()
        added.start.FromMilliseconds(start_ms)
        added.end.FromMilliseconds(end_ms)
    return calendar


def _checked_namespace(namespace: str, field: str = "namespace") -> str:
    if namespace:
        validate.check_namespace(namespace, field)
    return namespace or DEFAULT_NAMESPACE
