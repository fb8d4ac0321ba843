"""`raftsched crontab import`: parses crontab files, and turns their lines into recurring shell jobs."""
