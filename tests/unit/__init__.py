"""Unit tests; directories mirror src/raftsched."""
