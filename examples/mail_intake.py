"""Fan-out with a last step: a job for each attachment of a mail, and then a verdict on the whole mail.

The worker runs one job at a time. That is enough, because a parent frees its slot while it waits.
"""

import asyncio

from raftsched import App, PermanentError, current_context

app = App(queues=["intake"], concurrency=1)

MAILBOX = {1: ["invoice.pdf", "contract.pdf", "receipt.pdf"], 2: ["receipt.pdf", "setup.exe"], 3: []}
PAGES = {"invoice.pdf": 2, "contract.pdf": 11, "receipt.pdf": 1}


def attachments(mail: int) -> list[str]:
    return MAILBOX[mail]


@app.task
def consume(name: str) -> int:
    """Files a document, and returns its number of pages."""
    if name not in PAGES:
        raise PermanentError(f"{name} is not a document")
    return PAGES[name]


@app.task
def intake(mail: int) -> str:
    ctx = current_context()
    # This line runs again after the wait or a crash. It then gets the same children, even if the mailbox has changed.
    parts = ctx.spawn(consume.prepare(name) for name in attachments(mail))
    ctx.wait(timeout=7200, allow_failures=True)
    if failed := parts.failed():
        return f"could not file attachment {', '.join(str(child.position + 1) for child in failed)} of {len(parts)}"
    return f"filed {sum(parts.results())} pages"


async def main() -> None:
    worker = asyncio.create_task(app.serve())
    for mail in MAILBOX:
        sent = await intake.asend(mail)
        print(f"mail {mail}: {await sent.aresult()}")
    app.stop()
    await worker


if __name__ == "__main__":
    asyncio.run(main())

# Output:
# mail 1: filed 14 pages
# mail 2: could not file attachment 2 of 2
# mail 3: filed 0 pages
