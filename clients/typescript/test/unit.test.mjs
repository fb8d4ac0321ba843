/** Tests of the built package that need no cluster. */

import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createSecureServer } from "node:http2";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { bytes, Client, json, PermanentError, Snooze, task, testExecution, text, Worker } from "raftsched";
import { ResultEncoding } from "raftsched/v1/execution";
import { LeaseBatchSchema, WorkerMessageSchema } from "raftsched/v1/worker";
import { Dialer } from "../dist/cjs/config.js";
import { failureOf } from "../dist/cjs/failures.js";
import { duration } from "../dist/cjs/job-options.js";
import { Batch } from "../dist/cjs/session/batch.js";
import { planCredit } from "../dist/cjs/session/credit.js";
import { Leases } from "../dist/cjs/session/leases.js";
import { Prefetch } from "../dist/cjs/session/prefetch.js";
import { LeaseStates, State } from "../dist/cjs/session/shared.js";
import { tokenSource } from "../dist/cjs/token.js";
import { decodeResult, NO_VALUE } from "../dist/cjs/values.js";
import { FailureLog } from "../dist/cjs/worker/failure-log.js";

const echo = task("echo");
const loggerTo = (lines) => ({ info() {}, warn: (line) => lines.push(line) });

test("import and require give the same objects", async () => {
  for (const name of ["raftsched", "raftsched/v1/job"]) {
    assert.deepEqual({ ...(await import(name)) }, { ...createRequire(import.meta.url)(name) });
  }
});

test("unknown names and wrong types are refused at every depth", async () => {
  const client = new Client();
  // A closed client sends nothing, even if a check is missing.
  client.close();
  for (const [field, call] of [
    ["delay", () => client.create("a", { delay: 1 })],
    ["jitter", () => client.create("a", { jitter: 5 })],
    ["queue", () => client.create("a", { queue: 5 })],
    ["maxAttempts", () => client.create("a", { maxAttempts: 0 })],
    ["retry.maxAttempts", () => client.create("a", { retry: { maxAttempts: 0 } })],
    ["retry.multiplier", () => client.create("a", { retry: { multiplier: 0 } })],
    ["retry.attempts", () => client.create("a", { retry: { attempts: 1 } })],
    ["schedule.cron", () => client.create("a", { schedule: { cron: "* * * * *" } })],
    ["after", () => client.createWorkflow([{ name: "b", handler: "a", after: ["a"] }])],
    ["jobs[1]", () => client.createMany([{ handler: "a" }, { handler: "a", priority: -1 }])],
    ["filter.colour", () => client.jobs({ colour: "red" }).next()],
    ["force", () => client.cancel(1n, { force: true })],
    ["task", () => client.send("a", {})],
    ["attempts", () => task("a", { attempts: 1 })],
    ["tls.ca", () => new Client({ tls: { ca: "" } })],
    ["queues", () => new Worker({ queues: "mail" })],
    ["handle", () => new Worker().handle("a", () => {})],
    ["strict", () => new Worker().handle("a", text, () => {}, { strict: true })],
    ["strict", () => task("a", { strict: false })],
    ["errors", () => testExecution().step("a", () => {}, { errors: ["TypeError"] })],
    ["ttl", () => testExecution().dedup(text, () => "", { ttl: 1 })],
  ]) {
    await assert.rejects(async () => call(), { reason: "INVALID_FIELD", field });
  }
});

test("a result is read by its encoding", () => {
  const number = json((value) => (typeof value === "number" ? value : assert.fail()));
  for (const [decode, stored, encoding, expected] of [
    [text, '"a"', "JSON", "a"],
    [text, '"a"', "UNSPECIFIED", '"a"'],
    [bytes, '"-_8="', "JSON_BYTES", Buffer.from("fbff", "hex")],
    [json(), "12", "TEXT", "12"],
    [number, "12", "TEXT", 12],
    [json(), "[1]", "TEXT", [1]],
    [json(), "ch_1", "UNSPECIFIED", "ch_1"],
    [json(), "", "UNSPECIFIED", undefined],
  ]) {
    assert.deepEqual(decodeResult(decode, Buffer.from(stored), ResultEncoding[encoding]), expected);
  }
});

test("an integer that JavaScript would round is refused", async () => {
  const read = (stored, encoding = "JSON") => decodeResult(json(), Buffer.from(stored), ResultEncoding[encoding]);
  for (const stored of [
    '{"id":9007199254740993}',
    '["\\\\", -9007199254740993]',
    `[${2n ** 60n}]`,
    `[${10n ** 30n}]`,
  ]) {
    for (const encoding of ["JSON", "BYTES", "TEXT", "UNSPECIFIED"]) {
      assert.throws(() => read(stored, encoding), /would round the integer -?\d{16,};/);
    }
  }
  assert.throws(() => read("9007199254740993"), RangeError);
  assert.equal(read("9007199254740993", "UNSPECIFIED"), "9007199254740993");
  const kept = [2 ** 53, -(2 ** 60), 1e20, 1e300, 0.1 + 0.2, '" 9007199254740993'];
  assert.deepEqual(read(JSON.stringify(kept)), kept);
  assert.deepEqual(read("[9007199254740993.0, 9007199254740993e0]"), [2 ** 53, 2 ** 53]);
  const worker = new Worker({ logger: loggerTo([]) }).handle(echo, assert.fail);
  await assert.rejects(worker.test(echo, Buffer.from('{"id":9007199254740993}')), PermanentError);
});

test("every attempt gets the same value from dedup", async () => {
  for (const value of ["ch_1", "9007199254740993", "", "{}", 1, null, undefined]) {
    const keys = new Map();
    await testExecution({ keys }).dedup(json(), () => value);
    assert.equal(await testExecution({ keys }).dedup(json(), assert.fail), value);
  }
});

test("the first middleware is the outermost", async () => {
  const worker = new Worker().handle(echo, (value) => value);
  for (const name of "ab") worker.use(async (_, next) => `${name}(${await next()})`);
  assert.equal(await worker.test(echo, "x"), "a(b(x))");
});

test("a failing error hook is logged, and the next one still runs", async () => {
  const [lines, errors] = [[], []];
  const strict = task("strict", { payload: json(() => assert.fail("invalid")) });
  const worker = new Worker({ logger: loggerTo(lines) }).handle(strict, () => {});
  worker.onError(() => assert.fail("broken")).onError((error) => errors.push(error));
  await assert.rejects(worker.test(strict, 1), PermanentError);
  assert.equal(errors.length, 1);
  assert.match(lines[1], /error hook failed.*broken/);
});

test("an error that cannot be formatted is still a failure", () => {
  for (const thrown of [new Snooze(5n), Object.assign(new Error(), { message: Object.create(null) })]) {
    assert.match(failureOf(thrown).error, /cannot be reported: Cannot convert/);
  }
});

test("a failing logger does not replace the handler's error", async () => {
  const worker = new Worker({ logger: { info() {}, warn: () => assert.fail("closed") } });
  await assert.rejects(worker.handle(echo, () => Promise.reject(new RangeError())).test(echo, 1), RangeError);
});

test("a wait that draining aborts is a snooze", async () => {
  const worker = new Worker().handle(echo, (_, { draining }) => sleep(1e6, 0, { signal: draining }));
  await assert.rejects(worker.test(echo, 1, { draining: AbortSignal.abort() }), Snooze);
});

test("a test's execution has progress and upstreams", async () => {
  const reports = [];
  const execution = testExecution({ lastProgress: 2, upstreams: { a: 3 }, onProgress: (one) => reports.push(one) });
  execution.progress(execution.lastProgress(json()) + (await execution.upstreamResult("a", json())));
  assert.deepEqual(reports, [5]);
  assert.equal(JSON.parse(JSON.stringify(execution)).upstreams[0].jobId, "2");
});

test("secrets are masked before an error is truncated", () => {
  const own = "an/own+token-0123";
  tokenSource(own);
  tokenSource("word");
  const key = `-----BEGIN PRIVATE KEY-----\n${"A".repeat(64)}\n-----END PRIVATE KEY-----`;
  const padding = ".".repeat(4_090);
  for (const secret of [own, encodeURIComponent(own), `rst_${"a".repeat(32)}`, `whsec_${"A".repeat(32)}`, key]) {
    assert.equal(failureOf(new Snooze(1, padding + secret)).error, `${padding}***`);
  }
  assert.equal(failureOf(new Snooze(1, "a word, Bearer word")).error, "a word, Bearer ***");
});

test("a token file that cannot be reloaded is logged once", (context) => {
  const [directory, lines, environment] = [mkdtempSync(join(tmpdir(), "token")), [], process.env];
  context.after(() => {
    process.env = environment;
    rmSync(directory, { recursive: true });
  });
  const path = join(directory, "token");
  process.env = { RAFTSCHED_TOKEN_FILE: path };
  writeFileSync(path, "first");
  const token = tokenSource(undefined, loggerTo(lines).warn);
  writeFileSync(path, "");
  assert.deepEqual([token(true), token(true), lines.length], ["first", "first", 1]);
  assert.match(lines[0], /empty/);
});

test("TLS files that cannot be reloaded are logged once", (context) => {
  const [directory, lines, environment] = [mkdtempSync(join(tmpdir(), "tls")), [], process.env];
  context.after(() => {
    process.env = environment;
  });
  const path = join(directory, "ca.pem");
  writeFileSync(path, selfSigned("127.0.0.1"));
  process.env = { RAFTSCHED_TLS_AUTHORITY: path };
  const { credentials } = new Dialer({}, loggerTo(lines).warn);
  const first = credentials();
  rmSync(directory, { recursive: true });
  assert.deepEqual([credentials() === first, credentials() === first, lines.length], [true, true, 1]);
});

test("an IP address is checked against the certificate, but is not sent as the server name", async (context) => {
  async function call(certified) {
    const pem = selfSigned(certified);
    const server = createSecureServer({ key: pem, cert: pem }).listen(0, "127.0.0.1");
    context.after(() => server.close());
    server.on("stream", (stream) => {
      stream.respond({ "grpc-status": 12, "grpc-message": stream.session.socket.servername }, { endStream: true });
    });
    await once(server, "listening");
    const channel = new Dialer({ tls: { authority: pem } }).dial(`127.0.0.1:${server.address().port}`);
    context.after(() => channel.close());
    return new Promise((resolve) => channel.makeUnaryRequest("/a/b", Buffer.from, String, "", resolve));
  }
  assert.equal((await call("127.0.0.1")).details, "127.0.0.1.ip.invalid");
  assert.match((await call("127.0.0.2")).details, /127.0.0.1 is not in the cert's list/);
});

/** Returns a key and its certificate as one PEM text. */
function selfSigned(ip) {
  const key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout -";
  return execSync(`openssl req -x509 ${key} -subj /CN=node -addext subjectAltName=IP:${ip}`, { stdio: "pipe" });
}

test("a batch is read as the generated code wrote it", () => {
  const columns = { executionIds: [1n, 2n ** 64n - 1n], jobIds: [3n, 4n], attempts: [1, 300] };
  const written = create(LeaseBatchSchema, {
    ...columns,
    scheduledForMs: [-5n, 1_700_000_000_001n],
    kinds: [
      { handler: "a" },
      { handler: "b", namespace: "n", queue: "q", contentType: "c", tenant: "é", runTimeoutMs: 300n, maxAttempts: 3 },
    ],
    kindIndexes: [1, 0],
    payloads: [new Uint8Array(), new Uint8Array(200).fill(7)],
    wantsReceipt: true,
  });
  const batch = new Batch(toBinary(LeaseBatchSchema, written));
  assert.deepEqual([batch.executionId(1), batch.jobId(1), batch.attempts[1]], [2n ** 64n - 1n, 4n, 300]);
  assert.deepEqual(batch.scheduledForMs, [-5, 1_700_000_000_001]);
  assert.deepEqual([batch.payload(0), batch.payload(1)], written.payloads);
  assert.deepEqual([batch.kind(0), batch.header.wantsReceipt], [written.kinds[1], true]);
});

test("a batch keeps its kinds when a later one replaces them, and has its own tenants", () => {
  const table = [];
  const read = (fields) =>
    new Batch(toBinary(LeaseBatchSchema, create(LeaseBatchSchema, { executionIds: [1n, 2n], ...fields })), table);
  const first = read({ kinds: [{ handler: "a" }, { handler: "b", tenant: "t" }], kindIndexes: [0, 1] });
  const second = read({ knownKinds: 1, kinds: [{ handler: "c" }], kindIndexes: [1, 0], tenants: ["é", ""] });
  const jobs = [first.job(1), second.job(0), second.job(1)].map(({ handler, tenant }) => `${handler}/${tenant}`);
  assert.deepEqual(jobs, ["b/t", "c/é", "a/"]);
  assert.throws(() => read({ knownKinds: 3 }), /unknown kinds/);
});

test("the prefetch covers one exchange, and fades when no handler ends", (context) => {
  let nowMs = 0;
  context.mock.method(performance, "now", () => nowMs);
  for (const { handlers = 1_000, slots = 4, ms, gapMs = 0, coverMs = 500, waitMs = 1_000, wanted } of [
    { ms: 0, handlers: 5, wanted: 4 },
    { ms: 0, wanted: 8_000 },
    { ms: 200, wanted: 10 },
    { ms: 200, coverMs: 2_000, wanted: 15 },
    { ms: 200, waitMs: 100, wanted: 0 },
    { ms: 1_000, wanted: 0 },
    // These handlers compute, so only 150 of them begin within 0.75 s.
    { ms: 5, gapMs: 5, slots: 100, wanted: 51 },
  ]) {
    const prefetch = new Prefetch();
    prefetch.onBatch(waitMs);
    for (let count = 0; count < handlers; count++) prefetch.onHandlerEnd(ms, gapMs, 0);
    assert.equal(prefetch.estimate(slots, coverMs).wanted, wanted);
    nowMs += 20_000;
    assert.deepEqual(prefetch.estimate(slots, coverMs), { wanted: 0, tolerated: 0 });
  }
});

test("a worker that a busy node leaves idle keeps its prefetch", (context) => {
  let nowMs = 0;
  context.mock.method(performance, "now", () => nowMs);
  const prefetch = new Prefetch();
  for (let count = 0; count < 20; count++) prefetch.onHandlerEnd(200, 0, 0);
  nowMs += 10_000;
  assert.equal(prefetch.estimate(4, 2_000, 2_000).wanted, 15);
  nowMs += 10_000;
  assert.equal(prefetch.estimate(4, 2_000, 0).wanted, 0);
});

test("only a quiet home leaves a slot to each other stream", () => {
  const totals = (intervalMs, freeSlots) => {
    const streams = [1, 2, 3].map(() => ({ intervalMs, credit: { total: 0 } }));
    const plan = planCredit(streams, streams[0], { freeSlots, wanted: 0, tolerated: 0 });
    return streams.map((stream) => plan.get(stream).total);
  };
  assert.deepEqual(totals(0, 16), [14, 1, 1]);
  assert.deepEqual(totals(0, 2), [1, 1, 0]);
  assert.deepEqual(totals(1, 16), [16, 0, 0]);
});

test("a short run timeout limits the wait of a lease that is not the next", (context) => {
  let nowMs = 0;
  context.mock.method(performance, "now", () => nowMs);
  const batch = { executionIds: [1n, 2n], kinds: [{}, { runTimeoutMs: 800n }], kindIndexes: [0, 1] };
  const leases = new Leases(1, "", new Prefetch(), () => {});
  leases.onBatch(new Batch(toBinary(LeaseBatchSchema, create(LeaseBatchSchema, batch))));
  nowMs = 79;
  assert.equal(leases.isStalled, false);
  nowMs = 80;
  assert.equal(leases.isStalled, true);
});

test("a flood of failures is summarized, but a new kind is logged", () => {
  const lines = [];
  const log = new FailureLog(loggerTo(lines).warn);
  for (const kind of [...Array(100).fill("old"), "new"]) log.add(kind, () => kind);
  log.endPeriod();
  assert.deepEqual(lines.slice(59), ["old", "new", "40 more attempts failed: old"]);
});

test("outcomes in shared memory are reported under ids of any size, and failures only while they fit", () => {
  const ids = [2n ** 32n - 1n, 2n ** 32n, 7n, 2n ** 64n - 1n, 8n, 9n];
  const [posted, sent] = [[], []];
  const leases = new Leases(1, "", new Prefetch(), (message) => posted.push(message));
  leases.onBatch(new Batch(toBinary(LeaseBatchSchema, create(LeaseBatchSchema, { executionIds: ids, kinds: [{}] }))));
  const states = new LeaseStates(ids.length, posted[0].states);
  for (const [index, executionId] of ids.entries()) {
    states.change(index, State.WAITING, State.RUNNING);
    assert.ok(leases.onCancel({ token: 0n, executionId, question: 1n }));
  }
  for (const index of [0, 1]) states.succeed(index, NO_VALUE);
  const fits = ["é", "ü", "é".repeat(50)].map((error, at) => states.fail(2 + at, { ...failureOf(""), error }));
  assert.deepEqual(fits, [true, true, false]);
  leases.collect();
  leases.ackBuffer.addUnsent({ add: (encoded) => sent.push(fromBinary(WorkerMessageSchema, encoded)) });
  const [ack, fail] = sent.map(({ message }) => message.value);
  assert.deepEqual(ack.leases[0].executionIds, ids.slice(0, 2));
  assert.deepEqual(
    fail.failures.flatMap((one) => [one.executionId, one.error]),
    [ids[2], "é", ids[3], "ü"],
  );
});

test("a payload with a key or a choice that a schema lacks waits for a newer worker", async () => {
  const outcomeOf = (issue) => {
    const payload = json(() => {
      throw Object.assign(new Error("invalid"), { issues: [issue] });
    });
    const pay = task("pay", { payload });
    const worker = new Worker({ logger: { info() {}, warn() {} } }).handle(pay, assert.fail);
    return worker.test(pay, {}).catch((error) => error.name);
  };
  for (const issue of [
    { code: "unrecognized_keys" },
    { code: "invalid_value" },
    { code: "invalid_union", discriminator: "kind" },
    { type: "strict_object", expected: "never" },
    { type: "picklist" },
  ]) {
    assert.equal(await outcomeOf(issue), "raftsched.UnknownField");
  }
  for (const issue of [{ code: "invalid_type" }, { code: "invalid_union" }, { type: "number" }]) {
    assert.notEqual(await outcomeOf(issue), "raftsched.UnknownField");
  }
});

test("a duration is rounded up to milliseconds", () => {
  const nanosOf = (ms) => duration("timeoutMs", ms).nanos;
  assert.deepEqual([0, 0.25, 1.25, 2, 1.1 * 3_000].map(nanosOf), [0, 1e6, 2e6, 2e6, 300e6]);
});
