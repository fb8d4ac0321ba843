"""A web application that responds at once, and does the slow work in a background job.

The application is plain WSGI, so it needs no framework. A Flask or Django view makes the same two calls.
"""

import asyncio
import threading
import uuid
from contextlib import closing
from http.client import HTTPConnection
from wsgiref.simple_server import make_server
from wsgiref.types import StartResponse, WSGIEnvironment

from raftsched import App, Context, JobFailed, JobNotFound, SyncClient, WaitTimeout

app = App(queues=["exports"])
# All requests of a process share one client.
client = SyncClient()


@app.handler("exports.build")
def build(ctx: Context) -> str:
    return f"export of {ctx.payload.decode()}"


def respond(request: WSGIEnvironment) -> tuple[str, str]:
    match request["REQUEST_METHOD"], request["PATH_INFO"].strip("/").split("/"):
        case "POST", ["exports", table]:
            # The Idempotency-Key header becomes the request id, so a repeated POST returns the same job.
            key = request.get("HTTP_IDEMPOTENCY_KEY")
            job = client.create("exports.build", payload=table, queue="exports", request_id=key)
            return "202 Accepted", f"/results/{job.id}"
        case "GET", ["results", job_id] if job_id.isdecimal():
            # A real application first checks that the job belongs to the user.
            try:
                return "200 OK", client.wait_result(int(job_id), timeout=30).decode()
            except WaitTimeout:
                return "202 Accepted", "not ready yet"
            except JobFailed:
                return "500 Internal Server Error", "the export has failed"
            except JobNotFound:
                return "404 Not Found", "no such export"
    return "404 Not Found", "no such page"


def web(request: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
    status, text = respond(request)
    start_response(status, [("Content-Type", "text/plain; charset=utf-8")])
    return [text.encode()]


def browse(port: int) -> None:
    """Simulates a user who clicks twice, then fetches the result."""
    headers = {"Idempotency-Key": str(uuid.uuid4())}

    def send(method: str, path: str) -> str:
        with closing(HTTPConnection("127.0.0.1", port)) as connection:
            connection.request(method, path, headers=headers)
            return connection.getresponse().read().decode()

    link = send("POST", "/exports/customers")
    print("a second click gives the same job:", send("POST", "/exports/customers") == link)
    print(send("GET", link))


async def main() -> None:
    worker = asyncio.create_task(app.serve())
    with client, make_server("127.0.0.1", 0, web) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        await asyncio.to_thread(browse, server.server_port)
        await asyncio.to_thread(server.shutdown)
    app.stop()
    await worker


if __name__ == "__main__":
    asyncio.run(main())

# Output:
# a second click gives the same job: True
# export of customers
