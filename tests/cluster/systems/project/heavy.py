"""An application with a task that runs in a process."""

import os

from raftsched.client import Worker

app = Worker(queues=["heavy"], max_memory="16MiB")


@app.task(process=True)
def process_id() -> int:
    return os.getpid()


if __name__ == "__main__":
    app.run()
