# Generated from raftsched/v1/calendar.proto by proto/generate.py. DO NOT EDIT!
COMMENTS = {
    'raftsched.v1.CalendarService': 'A calendar is a named set of days and time windows. A schedule that uses a calendar excludes or moves the ticks that fall within it.',
    'raftsched.v1.CalendarService.PutCalendar': 'Creates or replaces a calendar. The ticks of the schedules that use it are recomputed.',
    'raftsched.v1.CalendarService.GetCalendar': 'Returns a calendar with its dates and windows.',
    'raftsched.v1.CalendarService.ListCalendars': 'Lists calendars by name.',
    'raftsched.v1.CalendarService.DeleteCalendar': "Deletes a calendar. Fails with FAILED_PRECONDITION while a job's schedule uses it.",
    'raftsched.v1.Calendar.namespace': '"default" when empty.',
    'raftsched.v1.Calendar.name': '1–63 characters of [a-z0-9-].',
    'raftsched.v1.Calendar.dates': 'Days as "2026-12-25", in the time zone of the schedule that uses the calendar. Up to 5,000.',
    'raftsched.v1.Calendar.windows': 'Up to 1,000.',
    'raftsched.v1.Calendar.etag': 'Changes with the days and windows; for expected_etag. Ignored in requests.',
    'raftsched.v1.CalendarWindow': 'A window includes start and excludes end. It lasts at most 50 years.',
    'raftsched.v1.PutCalendarRequest.request_id': 'Works like PauseJobRequest.request_id, scoped to the calendar. A repeated request gets the original response.',
    'raftsched.v1.PutCalendarRequest.expected_etag': 'If set, the call fails with ABORTED unless the stored calendar has this etag. "" expects that there is none.',
    'raftsched.v1.DeleteCalendarRequest.request_id': 'See PutCalendarRequest.request_id.',
    'raftsched.v1.DeleteCalendarRequest.expected_etag': 'See PutCalendarRequest.expected_etag.',
}
