"""A worker script without `if __name__ == "__main__"`. Its arguments are the node addresses."""

import sys

from raftsched.client import Context, Worker

app = Worker(sys.argv[1:], processes=1)


@app.handler("echo", process=True)
def echo(_context: Context, payload: bytes) -> bytes:
    return payload


app.run()
