"""The worker of the sample web shop that the dashboard's tests show."""

import asyncio
import os
from pathlib import Path

from raftsched.client import Context, JobSpec, PermanentError, RetryPolicy, Snooze, Worker
from raftsched.client.messages.failure_reports import Report, ReportedFailure
from raftsched.model.celery_tasks import retry_message

# The worker's command line replaces this placeholder address.
app = Worker(["127.0.0.1:1"])


@app.handler("billing.invoice")
async def invoice(context: Context) -> dict[str, int]:
    day = context.scheduled_for.toordinal()
    if day % 13 == 0 or (day % 6 == 0 and context.attempt == 1):
        raise TimeoutError(f"the ledger did not confirm batch {day} within 30 s")
    return {"invoices": day % 977}


@app.handler("mail.send")
async def send(context: Context) -> bytes:
    if os.environ.get("DISK_IS_FULL"):
        raise OSError(28, "No space left on device", f"/var/spool/{context.execution_id}.eml")
    if bounce := context.json().get("bounce"):
        raise ConnectionRefusedError(bounce)
    return context.payload


@app.handler("cards.charge")
async def charge(context: Context) -> None:
    """Fails as a Celery worker does whose task has sent its retry. The payload is the id of that job."""
    context.progress("", message=retry_message(int(context.json())))
    raise ReportedFailure(Report("the bank is down", permanent=True, retry_after_ms=600_000, cancels=True))


@app.handler("warehouse.step")
async def step(context: Context) -> None:
    if context.payload:
        raise ValueError(f"column {context.json()['missing']} is missing from the export")


@app.handler("images.resize")
async def resize(context: Context) -> None:
    await asyncio.sleep(context.json() if context.payload else 0.2)


@app.handler("search.reindex")
async def reindex(_context: Context) -> None:
    """Runs until it is cancelled."""
    await asyncio.Event().wait()


@app.handler("stock.import")
async def import_stock(context: Context) -> dict[str, int]:
    """Fails halfway at the first attempt, and resumes from the reported progress at the second."""
    if context.last_progress:
        return {"resumed_at": context.last_progress.value}
    print("<b>row 60</b> is \x1b[31mbroken")
    context.progress(60, total=120, message="<i>importing</i>")
    raise ValueError("bad row")


@app.handler("orders.fulfil")
async def fulfil(context: Context) -> None:
    """Has a child that succeeds, one that fails, and one that waits for a signal."""
    broken = JobSpec("warehouse.step", payload={"missing": "weight"}, retry=RetryPolicy(max_attempts=1))
    await context.aspawn([JobSpec("warehouse.step"), broken, JobSpec("orders.approve")])
    await context.await_(allow_failures=True)


@app.handler("orders.approve")
async def approve(context: Context) -> object:
    return await context.await_(signal="approved", timeout=3600)


@app.handler("orders.poll")
async def poll(_context: Context) -> None:
    raise Snooze(3600)


@app.handler("orders.refund")
def refund(context: Context) -> None:
    context.step("reserve", str)
    if not isinstance(context.wait(signal="amount"), int):
        raise PermanentError("the amount is no number")


@app.handler("orders.ship")
def ship(context: Context) -> None:
    """Fails until the file of the payload's `label` exists."""
    context.step("reserve", str)
    context.step("label", Path(context.json()["label"]).read_text)


@app.handler("orders.purchase")
def purchase(context: Context) -> None:
    context.on_cancel("repay", JobSpec("orders.repay", payload=context.payload))
    context.step("charge", str)
    context.wait(signal="shipped")


@app.handler("orders.repay")
def repay(context: Context) -> None:
    Path(context.json()).touch()


@app.handler("orders.export")
async def export(context: Context) -> None:
    raise KeyError(context.json())


@app.handler("orders.nap")
def nap(context: Context) -> None:
    context.sleep(3600)


@app.handler("orders.follow")
def follow(context: Context) -> None:
    if left := context.json():
        context.continue_as_new(JobSpec("orders.follow", payload=b"%d" % (left - 1)))


@app.handler("orders.remind")
def remind(context: Context) -> None:
    context.sleep(0, name="nap")
    context.with_retry(RetryPolicy(initial_backoff=3600)).step("parse", int, "x")


@app.handler("orders.checkout")
def checkout(context: Context) -> None:
    """Handles the failures of a step and of a child, and waits for two signals. The signal "cancelled" fails it."""

    def charge() -> None:
        raise ConnectionError("<b>card</b> \x1b[31mdeclined")

    for item in range(context.json()["items"]):
        context.step(f"reserve-{item}", str, item)
    try:
        context.with_retry(RetryPolicy(max_attempts=1)).step("charge", charge)
    except ConnectionError:
        context.step("<i>invoice</i>", lambda: {"number": 2**63 + 1, "lines": [*range(100)]})
    broken = JobSpec("warehouse.step", payload={"missing": "weight"}, retry=RetryPolicy(max_attempts=1))
    context.spawn([*(JobSpec("mail.send", payload={"parcel": one}) for one in range(8)), broken], key="parcels")
    context.wait(allow_failures=True)
    context.spawn([JobSpec("orders.approve")], key="approval")
    if context.wait_any("paid", "cancelled", timeout=3600)[0] == "cancelled":
        raise PermanentError("the order was cancelled")
