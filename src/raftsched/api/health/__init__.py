"""The verdict on the cluster's health: the conditions that count as problems, and their words."""
