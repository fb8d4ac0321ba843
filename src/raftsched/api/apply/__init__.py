"""Create or update by name, for `ensure` and `apply`: decides what is created, changed, replaced or pruned.

`resources` chooses the prunes, among the resources of the request's owner alone. `state/rules/replacement/replacing.py` ends
the jobs that are pruned or replaced.
"""
