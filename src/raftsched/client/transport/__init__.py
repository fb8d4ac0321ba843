"""The client's transport: addresses, connections, retries and event loop threads.

Start at `failover.py`, which retries calls on other nodes. It has two kinds of connection pool:

* `channels.py` uses the gRPC library, for Client and SyncClient. `host.py`, `loop_thread.py` and `greenlets.py`
  manage that library's threads.
* `sockets.py` needs neither that library nor a thread, and serves tasks. Below it are `http2.py`, `framing.py`,
  `byte_stream.py`, `resolver.py`, `slots.py` and `blocking.py`. `breaker.py` rejects the sends of tasks during an
  outage, and `busy_loop.py` keeps a busy event loop from being mistaken for an outage.

`send_streams.py` sends single creates on the streams that both pools keep open.
`pem_files.py` and `token.py` load a program's credentials, and reload them when their files change.
"""
