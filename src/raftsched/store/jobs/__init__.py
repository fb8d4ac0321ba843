"""The rows related to jobs: names, declarations of `apply`, dependencies, backfills, calendars and bulk actions."""
