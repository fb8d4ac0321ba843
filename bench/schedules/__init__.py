"""Compares raftsched with three other schedulers, for many daily schedules that are due at the same instant."""
