/** Tests of the built package against the cluster in RAFTSCHED_NODES, which the conformance suite starts. */

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { Client, SomeJobsFailed, task, Worker } from "raftsched";

assert.ok(process.env.RAFTSCHED_NODES);
const client = new Client();
const here = { namespace: "typescript-package", queue: "typescript-package", maxAttempts: 1 };

test("many jobs are created in order and once, beyond the size of one call", async () => {
  const later = task("later", { ...here, delayMs: 3.6e6 });
  const payloads = [..."abcdef"].map((letter) => letter.repeat(200_000));
  const requestId = randomUUID();
  const ids = async () => (await client.sendMany(later, payloads, { requestId })).map(({ id }) => id);
  const first = await ids();
  assert.deepEqual(await ids(), first);
  const job = await client.get(first[5]);
  assert.equal(later.payload(job.payload), payloads[5]);
  assert.equal(JSON.parse(JSON.stringify(job)).id, String(job.id));
  assert.deepEqual(await client.sendMany(later, []), []);
  await assert.rejects(client.waitResult(job.id, later.result, { signal: AbortSignal.timeout(100) }), {
    name: "TimeoutError",
  });
});

test("timeoutMs does not limit the whole wait for a result", async (t) => {
  const job = await client.create("unserved", { ...here, delayMs: 3_600_000 });
  const now = performance.now.bind(performance);
  const call = client.call.bind(client);
  const stop = new AbortController();
  let polls = 0;
  // A minute passes after each poll.
  t.mock.method(performance, "now", () => now() + polls * 60_000);
  t.mock.method(client, "call", (...parts) => call(...parts).finally(() => ++polls === 2 && stop.abort()));
  await assert.rejects(client.waitResult(job.id, String, { timeoutMs: 30_000, signal: stop.signal }), {
    name: "AbortError",
  });
});

test("a refused job does not hide the others", async () => {
  const error = await client
    .createMany(["a", "no handler"].map((handler) => ({ ...here, handler })))
    .catch((thrown) => thrown);
  assert.ok(error instanceof SomeJobsFailed);
  assert.deepEqual([error.outcomes[0].handler, error.outcomes[1].reason], ["a", "INVALID_FIELD"]);
});

test("a handler sends a job, and the hook sees each failure once", async () => {
  const [parent, child] = [task("parent", here), task("child", here)];
  const errors = [];
  const worker = new Worker({ logger: { info() {}, warn() {} } })
    .handle(parent, async (_, execution) => String((await execution.client.send(child)).id))
    .handle(child, () => Promise.reject(new RangeError()))
    .onError((error, { job }) => errors.push([job.handler, error.name]));
  const stop = new AbortController();
  const serving = worker.run(stop.signal);
  try {
    const id = await client.waitResult((await client.send(parent)).id, parent.result);
    await assert.rejects(client.waitResult(BigInt(id), child.result), { reason: "JOB_FAILED" });
  } finally {
    stop.abort();
    await serving;
  }
  assert.deepEqual(errors, [["child", "RangeError"]]);
});

test("handlers begin although the application has replaced its clock", async (context) => {
  const stop = new AbortController();
  const last = task("last", here);
  const job = await client.send(last);
  const tomorrowMs = Date.now() + 86_400_000;
  context.mock.method(Date, "now", () => tomorrowMs);
  await new Worker().handle(last, () => stop.abort()).run(stop.signal);
  context.mock.restoreAll();
  assert.equal(await client.waitResult(job.id, last.result), undefined);
});
