"""Replaces and prunes the jobs and workflows that `apply` manages by name. docs/replacing-jobs.md is the user's view.

Some changes, such as new dependencies, cannot be made in place. The Ensure command then creates a *successor* that
takes the name, and *retires* the *predecessor*. A *prune* retires a job that is no longer listed, and creates no
successor. A retiring job finishes the work that it has begun, and is then cancelled. This describes level 3;
`state/earlier/ensure.py` has the simpler rules of level 2.

The diagram shows a job's retirement flag (store/jobs/retirement_flags.py), which is separate from its job state:

    .                HoldJobs
    .   current  ----------------->  SUPPRESSED   only upstream successes can start the job
    .      |     <-----------------      |
    .      |      Ensure keeps it        |
    .      +--------------+--------------+
    .      | Ensure       |              | Ensure
    .      | replaces it  |              | prunes it

* `replace` and `prune` make the two transitions. `retired` writes the flag.
"""
