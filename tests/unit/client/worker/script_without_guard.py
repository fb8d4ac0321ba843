"""A worker as a script that does not look whether it is the main program; its arguments are the addresses."""

import sys

from raftsched.client import Context, Worker

app = Worker(sys.argv[1:], processes=1)


@app.handler("echo", process=True)
def echo(_context: Context, payload: bytes) -> bytes:
    return payload


app.run()
