"""Client methods for calendars: named sets of days and time windows that schedules avoid."""

from collections.abc import AsyncIterator

from raftsched.client.calls.part import ClientPart
from raftsched.client.messages.convert_schedules import calendar_message, calendar_value
from raftsched.client.messages.fields import build
from raftsched.client.types.schedules import Calendar
from raftsched.v1 import calendar_pb2


class CalendarCalls(ClientPart):
    """The calendar methods of Client."""

    async def put_calendar(self, calendar: Calendar, *, request_id: str | None = None) -> Calendar:
        """Creates or replaces a calendar, and recomputes the ticks of the schedules that use it. Safe to repeat."""
        request = build(
            calendar_pb2.PutCalendarRequest,
            calendar=calendar_message(calendar, self.namespace),
            request_id=self._request_id(request_id),
        )
        response = await self._mutate(lambda stubs: stubs.calendars.PutCalendar, request)
        return calendar_value(response.calendar)

    async def get_calendar(self, name: str, *, namespace: str = "", linearizable: bool = False) -> Calendar:
        """Returns the calendar with this name. Raises CalendarNotFound."""
        request = build(
            calendar_pb2.GetCalendarRequest,
            namespace=namespace or self.namespace,
            name=name,
            read=self._read(linearizable),
        )
        response = await self._call(lambda stubs: stubs.calendars.GetCalendar, request)
        return calendar_value(response.calendar)

    def calendars(
        self, *, namespace: str = "", page_size: int = 0, linearizable: bool = False
    ) -> AsyncIterator[Calendar]:
        """Lists the calendars of a namespace by name."""
        request = build(calendar_pb2.ListCalendarsRequest, namespace=namespace or self.namespace, page_size=page_size)
        pages = self._pages(lambda stubs: stubs.calendars.ListCalendars, request, linearizable)
        return self._items(pages, lambda page: map(calendar_value, page.calendars))

    async def delete_calendar(self, name: str, *, namespace: str = "", request_id: str | None = None) -> None:
        """Deletes a calendar. Raises CalendarInUse while a job's schedule uses it, and CalendarNotFound."""
        request = build(
            calendar_pb2.DeleteCalendarRequest,
            namespace=namespace or self.namespace,
            name=name,
            request_id=self._request_id(request_id),
        )
        await self._mutate(lambda stubs: stubs.calendars.DeleteCalendar, request)
