"""The client's transport: addresses, connections, retries, event loop threads, and compatibility with older nodes.

Start at `channels.py`. `tls.py` and `token.py` load a program's credentials, and reload them when their files change.
"""
