"""Validation and previews of cron and interval schedules, and the services for calendars and backfills."""
