"""Tests of raftsched.testing."""
