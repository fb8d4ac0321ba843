"""The stored forms that only cluster levels 1 to 3 write. Level 4 still reads what they have left in a store.

The rules that write these forms are in state/earlier/.
"""
