"""A generated test that changes every kind of credential, in random order, on three real nodes under load."""
