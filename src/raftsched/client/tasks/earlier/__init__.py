"""Registers schedules with a cluster below level 5, where workers vote on them as those of 0.4.0 do."""
