"""JobService: a job's valid settings, the commands that create and change it, and the job that a name means."""
