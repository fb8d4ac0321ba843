"""Tests of compatibility with earlier releases, and the fixtures that were recorded from each release."""
