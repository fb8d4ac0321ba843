"""What the package assumes about the private parts of other libraries. Each test fails if its assumption ends."""
