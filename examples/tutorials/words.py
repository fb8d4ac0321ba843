"""Counts a page's words. Start `raftsched worker words:app`, and call `count.send("https://...")` in Python."""

from urllib.request import urlopen

from raftsched.client.worker.default import app


@app.task
def count(url: str) -> None:
    with urlopen(url, timeout=30) as page:
        words = page.read().split()
    print(f"{url} has {len(words)} words")
