"""Tests of the promises to earlier releases, and the fixtures that each release left."""
