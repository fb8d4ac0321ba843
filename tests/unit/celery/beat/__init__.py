"""Tests of periodic tasks that need no cluster."""
