"""The API methods of Client, as one mixin per resource. The values that they return are defined in `types/`.

Each mixin derives only from `ClientPart` (part.py), and `async_client.py` combines them.
"""
