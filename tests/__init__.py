"""The test suite: tests/unit mirrors src, and tests/cluster runs real processes. README.md lists the other parts."""
