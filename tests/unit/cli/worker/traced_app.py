"""An application with a handler of each kind, which makes a span and fails its first attempt. Run it to create jobs."""

from datetime import timedelta

from opentelemetry import trace

from raftsched.client import Context, RetryPolicy, SyncClient, Worker, enable_tracing

KINDS = ("coroutine", "inline", "thread", "process")
app = Worker(queues=["traced"], namespace="traced")


def work(context: Context, _payload: bytes) -> None:
    with trace.get_tracer(__name__).start_as_current_span(f"inside {context.handler}"):
        if context.attempt == 1:
            raise KeyError("not yet")


@app.handler("coroutine")
async def coroutine(context: Context, payload: bytes) -> None:
    work(context, payload)


app.handler("inline", inline=True)(work)
app.handler("thread")(work)
app.handler("process", process=True)(work)
app.handler("recurring")(lambda _context: None)
app.handler("triggered")(lambda _context: None)

if __name__ == "__main__":
    enable_tracing(export=True)
    with SyncClient(namespace="traced") as client, trace.get_tracer(__name__).start_as_current_span("request"):
        for kind in KINDS:
            client.create(kind, queue="traced", retry=RetryPolicy(initial_backoff=timedelta(milliseconds=10)))
        client.create("recurring", queue="traced", every=timedelta(seconds=1), max_runs=1)
        client.trigger(client.create("triggered", queue="traced", delay=timedelta(days=1)).id)
