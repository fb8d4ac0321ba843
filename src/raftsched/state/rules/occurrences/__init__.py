"""The occurrences of a job that run, wait or are skipped: calendars, catching up, overlap and start deadlines."""
