"""Adds two numbers, slowly. Start `raftsched worker slow_sum:app`, and run `python slow_sum.py 2 3`."""

import random
import sys
import time

from raftsched import App

app = App()


@app.task
def add(a: int, b: int) -> int:
    time.sleep(random.random())
    return a + b


if __name__ == "__main__":
    a, b = map(int, sys.argv[1:])
    print(f"job {add.send(a, b).job_id} will add {a} and {b}")
