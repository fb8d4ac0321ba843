"""`raftsched crontab import`: the reading of crontabs, and the jobs that their lines become."""
