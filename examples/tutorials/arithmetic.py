"""Adds two numbers. Start `raftsched worker arithmetic:app`, and call `add.send(4, 4).result()` in Python."""

from raftsched import App

app = App()


@app.task
def add(x: int, y: int) -> int:
    return x + y
