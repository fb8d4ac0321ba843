"""Valid schedules and their first ticks, previews, calendars and backfills."""
