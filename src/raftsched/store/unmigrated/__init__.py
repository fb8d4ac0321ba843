"""The stored forms that only earlier cluster levels write. Later levels may still read what they have left.

The rules that write these forms are in state/earlier/.
"""
