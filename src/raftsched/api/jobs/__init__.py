"""JobService: validates jobs, builds the commands that create and change them, and resolves job names.

Start at `service.py`. `convert.py` turns requested jobs into a command, and `messages.py` turns stored jobs into
responses.
"""
