"""Create or update by name, for `ensure` and `apply`: decides what is created, changed, replaced or pruned."""
