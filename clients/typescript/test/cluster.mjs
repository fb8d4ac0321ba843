/** Tests of the built package against the cluster in RAFTSCHED_NODES, which the conformance suite starts. */

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { bytes, Client, JournalEntryType, json, RetryAfter, SomeJobsFailed, task, Worker } from "raftsched";
import { JobSchema } from "raftsched/v1/job";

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

test("the last send of a key wins, beyond the size of one call", async () => {
  const edit = task("edit", { ...here, key: randomUUID(), delayMs: 3.6e6 });
  const payloads = [..."abcdef"].map((letter) => letter.repeat(200_000));
  const [first, ...others] = await client.sendMany(edit, payloads);
  assert.ok(!first.merged && others.every(({ id, merged }) => merged && id === first.id));
  assert.equal(edit.payload((await client.get(first.id)).payload), payloads[5]);
  assert.deepEqual(await client.cancelByKey("edit", first.key, { namespace: here.namespace }), [first.id]);
});

test("a derived key must exist, but options from a Job message need none", async () => {
  await assert.rejects(client.send(task("edit", { key: ({ id }) => id }), {}), { field: "key" });
  const template = create(JobSchema, { namespace: here.namespace, schedule: { case: "delay", value: {} } });
  assert.equal((await client.create("unserved", template)).key, "");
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

test("waiters share calls, and each ends by itself", async (t) => {
  const jobs = await client.sendMany(task("later", { ...here, delayMs: 3.6e6 }), Array(30).fill(null));
  const call = client.call.bind(client);
  const open = new Set();
  const allWait = new Promise((resolve) =>
    t.mock.method(client, "call", (method, request, options) => {
      if (request.jobIds) open.add(request.jobIds);
      if ([...open].flat().length === jobs.length) resolve(open.size);
      return call(method, request, options).finally(() => open.delete(request.jobIds));
    }),
  );
  const stops = jobs.map(() => new AbortController());
  const ends = jobs.map(({ id }, at) => client.waitResult(id, String, { signal: stops[at].signal }).catch(String));
  assert.ok((await allWait) <= 5);
  for (const [at, { id }] of [...jobs.entries()].reverse()) {
    await (at % 2 ? stops[at].abort() : client.cancel(id));
    assert.match(await ends[at], at % 2 ? /AbortError/ : new RegExp(`job ${id} is CANCELLED`));
  }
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
  const worker = new Worker({ namespace: here.namespace, logger: { info() {}, warn() {} } })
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

test("spawns and steps run concurrently, middleware cannot swallow a wait, and a missing await is named", async () => {
  const [family, forgetful] = [task("family", here), task("forgetful", here)];
  const byte = task("byte", { ...here, payload: bytes });
  async function* reusedBuffer() {
    for (const buffer = Buffer.of(1); buffer[0] < 3; buffer[0]++) yield buffer;
  }
  const worker = new Worker({ namespace: here.namespace, logger: { info() {}, warn() {} } })
    .use((_, next) => next().catch(String))
    .handle(byte, ([first]) => first)
    .handle(forgetful, (_, execution) => void execution.waitForSignal("never", bytes))
    .handle(family, async (_, execution) => {
      const [payload] = await Promise.all([
        execution.step("a", () => Buffer.of(3), bytes),
        execution.step("b", () => {}),
      ]);
      const spawns = await Promise.all([
        execution.spawn(byte, reusedBuffer()),
        execution.spawnJobs([{ ...here, handler: "byte", payload }], byte.result, { key: "other" }),
      ]);
      await execution.wait();
      const results = [];
      for (const children of spawns) for await (const result of children.results()) results.push(result);
      return results;
    });
  const stop = new AbortController();
  const serving = worker.run(stop.signal);
  try {
    await assert.rejects(client.waitResult((await client.send(forgetful)).id, bytes), /is an await missing/);
    assert.deepEqual(await client.waitResult((await client.send(family)).id, family.result), [1, 2, 3]);
  } finally {
    stop.abort();
    await serving;
  }
});

/** Runs a flow whose children fail for the payload 0. Returns its result or error, with the worker's log. */
async function runFlow(code) {
  const [flow, child] = [task("flow", { ...here, maxAttempts: 2 }), task("part", here)];
  const [lines, stop] = [[], new AbortController()];
  const serving = new Worker({ namespace: here.namespace, logger: { info() {}, warn: (line) => lines.push(line) } })
    .handle(child, (number) => number || assert.fail("declined"))
    .handle(flow, (_, execution) => code(execution, (key, ...numbers) => execution.spawn(child, numbers, { key })))
    .run(stop.signal);
  try {
    const outcome = await client.waitResult((await client.send(flow)).id, flow.result).catch(String);
    return { outcome, log: lines.join() };
  } finally {
    stop.abort();
    await serving;
  }
}

test("a later run gets every outcome from one read of the journal", async (t) => {
  let [calls, id] = [];
  const { outcome } = await runFlow(async (execution, spawn) => {
    id = execution.id;
    if (execution.attempt === 2) calls = t.mock.method(execution.client, "call").mock;
    const notes = [await execution.patched("v2")];
    notes.push(
      await execution.step("card", () => Promise.reject(new RangeError("no")), { maxAttempts: 1 }).catch(String),
    );
    await execution.step("card", () => client.signal(execution.jobId, "b", 7));
    notes.push(await execution.waitAny(["a", "b"], json()));
    notes.push(await execution.waitForSignal("a", json(), { timeoutMs: 0 }).catch(({ name }) => name));
    const parts = await spawn("parts", 1, 2);
    await execution.wait();
    for await (const result of parts.results()) notes.push(result);
    await parts.cancel();
    if (execution.attempt === 1) throw new RetryAfter(1);
    return notes;
  });
  assert.deepEqual(outcome, [true, "RangeError: no", { name: "b", value: 7 }, "raftsched.WaitTimeout", 1, 2]);
  assert.deepEqual(
    calls.calls.map((call) => call.arguments[0].name),
    ["GetJournal"],
  );
  const types = [];
  for await (const { type } of client.journal(id)) types.push(JournalEntryType[type]);
  assert.equal(types.join(" "), "PATCH STEP STEP WAIT WAIT SPAWN WAIT CANCEL");
});

test("an ignored child and a return without any call fail a handler", async () => {
  const ignore = (options) => (execution, spawn) => spawn("parts", 0).then(() => execution.wait(options));
  const leave = ({ attempt }, spawn) => attempt === 2 || spawn("none").then(() => Promise.reject(new RetryAfter(1)));
  assert.match((await runFlow(ignore())).outcome, /ChildFailed.*declined/);
  assert.equal((await runFlow(ignore({ allowFailures: true }))).outcome, undefined);
  assert.match((await runFlow(leave)).outcome, /JournalMismatch.*the spawn "none"/);
});

test("an error of a spawn's iterable fails the attempt, if the handler goes on after it", async () => {
  const { outcome, log } = await runFlow(async (execution) => {
    function* jobs() {
      if (execution.attempt === 1) throw new RetryAfter(1, "no list");
      yield { ...here, handler: "part", payload: 1 };
    }
    const parts = await execution.spawnJobs(jobs(), json()).catch(() => execution.step("instead", assert.fail));
    await execution.wait();
    return parts.size;
  });
  assert.deepEqual([outcome, /attempt 1 .* no list/.test(log)], [1, true]);
});

test("a send in the finally block of a wait is made once", async () => {
  let sent = 0;
  const send = (execution) => execution.client.create("nobody", { ...here, queue: "nobody" }).then(() => ++sent);
  const { outcome } = await runFlow((execution) => execution.sleep(50).finally(() => send(execution)));
  assert.deepEqual([outcome, sent], [undefined, 1]);
});

test("every run blames the dead letter, and not the sibling that the handler has cancelled", async () => {
  const blamed = [];
  await runFlow(async (execution) => {
    const jobs = [
      { ...here, handler: "part", queue: "nobody" },
      { ...here, handler: "part", payload: 0 },
    ];
    const parts = await execution.spawnJobs(jobs, json());
    const blame = (error) => (error.child ? blamed.push(error.child.position) : Promise.reject(error));
    await execution.wait({ failFast: true }).catch(blame);
    await parts.results().next().catch(blame);
    await parts.cancel();
    if (blamed.length === 2) throw new RetryAfter(1);
  });
  assert.deepEqual(blamed, [1, 1, 1, 1]);
});

test("a concurrent step is retried by its job's policy, with the same key, while others go on", async () => {
  const keys = [];
  const { outcome } = await runFlow((execution) =>
    Promise.all([
      execution.step("card", () => keys.push(execution.idempotencyKey) > 1 || Promise.reject(new RetryAfter(20))),
      execution.step("other", () => {}).then(() => execution.step("next", () => execution.idempotencyKey)),
    ]),
  );
  assert.deepEqual([outcome[0], keys.length, new Set(keys).size, keys.includes(outcome[1])], [true, 2, 1, false]);
});

test("sleeps and the pauses of a step suspend the flow, and use no attempt", async () => {
  const [attempts, seen, triesMs] = [[], [], []];
  const { outcome, log } = await runFlow(async (execution) => {
    attempts.push(execution.attempt);
    await execution.sleepUntil(new Date(0));
    const charge = () => triesMs.push(Date.now()) > 3 || assert.fail("down");
    await execution.step("card", charge, { maxAttempts: 4, backoffMs: 100 }).catch(({ name }) => {
      seen.push(name);
      return execution.step("undo", assert.fail);
    });
    await execution.sleep(200);
    return Date.now() - triesMs[0];
  });
  assert.ok(outcome >= 100 + 200 + 400 + 200 - 50, String(outcome));
  assert.deepEqual([attempts, triesMs.length], [[1, 1, 1, 1, 1], 4]);
  assert.deepEqual(new Set(seen), new Set(["raftsched.Waiting"]));
  assert.match(log, /try 3 of 4 of the step "card" has failed, and the next follows in 400 ms: AssertionError: down/);
});

test("a step that begins while another goes to sleep gets the suspension, and runs later", async (t) => {
  let tries = 0;
  const { outcome } = await runFlow((execution) => {
    const call = execution.client.call.bind(execution.client);
    const sleeping = new Promise((resolve) => {
      if (tries) return resolve();
      t.mock.method(execution.client, "call", (method, ...rest) => {
        if (method.name === "CheckWait") resolve();
        return call(method, ...rest);
      });
    });
    return Promise.all([
      execution.step("card", () => tries++ || assert.fail("down"), { backoffMs: 100 }),
      sleeping.then(() => execution.step("other", () => "other")),
    ]);
  });
  assert.deepEqual(outcome, [1, "other"]);
});

test("the job's policy repeats neither a last try nor a final error", async () => {
  for (const [policy, expected, message] of [
    [{ maxAttempts: 2, backoffMs: 0 }, [1, 2], /RangeError: down .*"card" is final/],
    [{}, [2, 2], /RangeError: down .*"card" is final/],
  ]) {
    let [runs, tries] = [0, 0];
    const charge = () => ++tries && Promise.reject(new RangeError("down"));
    const { outcome } = await runFlow((execution) => {
      runs++;
      return execution.step("card", charge, policy).finally(() => execution.step("undo", () => {}));
    });
    assert.match(outcome, message);
    assert.deepEqual([runs, tries], expected);
  }
});

test("handlers begin although the application has replaced its clock", async (context) => {
  const stop = new AbortController();
  const last = task("last", here);
  const job = await client.send(last);
  const tomorrowMs = Date.now() + 86_400_000;
  context.mock.method(Date, "now", () => tomorrowMs);
  await new Worker({ namespace: here.namespace }).handle(last, () => stop.abort()).run(stop.signal);
  context.mock.restoreAll();
  assert.equal(await client.waitResult(job.id, last.result), undefined);
});
