"""The rows beside a job's own: its name, declaration, graph, backfills, calendars and bulk actions."""
