"""All methods of Client, in one part for each noun. The values that they return are defined in the directory above.

Each part derives from ClientPart (`part.py`) alone, and `async_client.py` joins the parts.
"""
