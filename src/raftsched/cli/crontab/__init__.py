"""`raftsched crontab import`: translates a crontab into an `apply` of recurring shell jobs.

`file.py` parses the file, and `jobs.py` converts its lines to job specs. `matching.py` decides which existing job
belongs to which line, `kept_options.py` completes the options from those jobs, and `plans.py` names the jobs and picks
those to prune. `rollout.py` makes the calls to the cluster, and `apply_file.py` writes the jobs as a file for
`raftsched apply`.
"""
