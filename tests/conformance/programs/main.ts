/** The suite's program in TypeScript; __init__.py describes it. */

import { once } from "node:events";
import { accessSync, existsSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import {
  bytes,
  ChildFailed,
  type Children,
  Client,
  type Decoder,
  DependencyRule,
  type Execution,
  IfRunning,
  IfWaiting,
  JobState,
  json,
  PermanentError,
  RaftschedError,
  RetryAfter,
  type SendOptions,
  Snooze,
  task,
  text,
  UnknownField,
  WaitTimeout,
  Worker,
} from "raftsched";
import { EventService } from "raftsched/v1/event";
import { JobService } from "raftsched/v1/job";

const queue = process.env.QUEUE ?? "conformance";
const say = (...words: unknown[]) => console.log(words.join(" "));

class Declined extends Error {
  override name = "app.Declined";
  request = { headers: { authorization: "a-secret" } };
}

class PaymentError extends Error {}
class CardDeclined extends PaymentError {}

/** Converts between a kind's notation and its native value. */
interface Kind {
  decode: Decoder<unknown>;
  native(notation: unknown): unknown;
  notation(native: unknown): unknown;
}

type Named<Data> = { name: string; data: Data };
const same = (value: unknown) => value;
const fromHex = (hex: string) => new Uint8Array(Buffer.from(hex, "hex"));
const toHex = (data: Uint8Array) => Buffer.from(data).toString("hex");
const kinds: Record<string, Kind> = {
  text: { decode: text, native: same, notation: same },
  bytes: { decode: bytes, native: fromHex, notation: toHex },
  json: { decode: json(), native: same, notation: same },
  record: {
    decode: json((value) => {
      const { name, data } = value as Named<string>;
      return { name, data: Buffer.from(data, "base64") };
    }),
    native: ({ name, data }: Named<string>) => ({ name, data: fromHex(data) }),
    notation: ({ name, data }: Named<Uint8Array>) => ({ name, data: toHex(data) }),
  },
};

const aborted = async (signal: AbortSignal) => signal.aborted || once(signal, "abort");

interface Action {
  do: string;
  name: string;
  each?: Action[];
  job: string;
  ms?: number;
  pad?: number;
  breaks?: boolean;
  fast?: boolean;
  catch?: boolean;
}

const flow = task<{ script: Action[]; pad: string }, string[]>("flow", { queue });
const brief = (error: string) => (error.includes("declined") ? "declined" : error);

function* scriptsOf({ name, each = [], pad = 0, breaks }: Action) {
  say("effect", name);
  for (const child of each) yield { script: [child], pad: "x".repeat(pad) };
  if (breaks) throw new Error("the list has broken");
}

async function runFlow(script: Action[], execution: Execution): Promise<string[]> {
  const notes: string[] = [];
  let children: Children<string[]>;
  const actions: Record<string, (action: Action) => unknown> = {
    note: ({ name }) => notes.push(name),
    fail: () => Promise.reject(new PermanentError("declined")),
    retry: () => execution.attempt === 1 && Promise.reject(new RetryAfter(0)),
    async spawn(action) {
      children = await execution.spawn(flow, scriptsOf(action), { key: action.name });
      notes.push(String(children.size));
    },
    wait: ({ fast }) => execution.wait({ failFast: fast }),
    signal: async ({ name, ms }) => notes.push(await execution.waitForSignal(name, text, { timeoutMs: ms })),
    async results() {
      for await (const result of children.results()) notes.push(...result);
    },
    async failed() {
      for await (const { position, error } of children.failed()) notes.push(`${position} ${brief(error)}`);
    },
    cancel: () => children.cancel(),
    async step({ name, each = [] }) {
      const work = async () => {
        say("effect", name);
        await runFlow(each, execution);
        return name;
      };
      notes.push(await execution.step(name, work));
    },
    send: ({ name, job }) => execution.client.signal(BigInt(job), name, `${name}!`),
    drain() {
      say("effect drain");
      return aborted(execution.draining);
    },
    async workflow({ each = [] }) {
      const [first, second] = each.map((action) => ({ handler: "flow", queue, payload: { script: [action] } }));
      const { jobIds } = await execution.client.createWorkflow([
        { ...first, name: "first" },
        { ...second, name: "second", dependsOn: ["first"], rule: DependencyRule.ANY_FAILED },
      ]);
      notes.push(String(jobIds[1]));
    },
    upstreams: () => notes.push(...execution.upstreams.map(({ node, error }) => `${node} ${brief(error)}`)),
  };
  for (const action of script) {
    try {
      await actions[action.do](action);
    } catch (error) {
      if (!action.catch) throw error;
      notes.push(error instanceof WaitTimeout ? "timeout" : error instanceof ChildFailed ? "child failed" : "caught");
    }
  }
  return notes;
}

type Writing = { parts: string[]; gate: string; last: string; then: string; blocks?: boolean };

async function write({ parts, gate, last, then, blocks }: Writing, execution: Execution): Promise<void> {
  say("begin", execution.id);
  for (const part of parts) execution.write(part);
  say("wrote", execution.id);
  while (gate && !existsSync(gate)) {
    if (blocks) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
    else await sleep(20);
  }
  execution.write(last);
  if (then !== "return") throw then === "snooze" ? new Snooze(60_000) : new Declined("declined");
}

function onlyHow(payload: unknown): { how: string } {
  const unknown = Object.keys(payload as object).find((key) => key !== "how");
  if (unknown) throw new UnknownField(unknown);
  return payload as { how: string };
}

function worker(): Worker {
  const app = new Worker({
    queues: [queue],
    namespace: process.env.NAMESPACE,
    concurrency: Number(process.env.SLOTS ?? 4) || undefined,
    graceMs: Number(process.env.GRACE_MS ?? 60_000),
    stuckAfterMs: Number(process.env.STUCK_AFTER_MS) || undefined,
    logger: { info: console.error, warn: console.error },
  });
  const handle = <T>(name: string, decode: Decoder<T>, handler: (payload: T, execution: Execution) => unknown) =>
    app.handle(name, decode, (payload, execution) => {
      say("begin", execution.id);
      return handler(payload, execution);
    });

  app.handle(flow, ({ script }, execution) => runFlow(script, execution));
  for (const [name, options] of Object.entries({
    limited: { retry: { maxAttempts: 2, nonRetryableErrors: ["app.Declined"] } },
    "limited.once": { atMostOnce: true },
    "limited.timed": { maxAttempts: 1, runTimeoutMs: 300 },
  })) {
    app.handle(task(name, { ...options, queue, payload: json(onlyHow) }), async ({ how }, execution) => {
      say("begin", execution.id);
      if (how === "hang") await sleep(3_600_000, undefined, { signal: execution.signal });
      if (how === "linger") {
        while (!execution.signal.aborted) await sleep(20);
        await sleep(1_000);
        say("end", execution.id);
      }
      if (how === "wait") await execution.waitForSignal("never", json());
      if (how === "step" && execution.attempt > 1) await execution.step("a", () => "");
      if (how === "snooze") throw new Snooze(0);
      if (how !== "succeed") throw how === "declined" ? new Declined("declined") : new RetryAfter(0, "declined");
    });
  }
  app.handle("write", json<Writing>(), write);
  app.handle("write.keep", json<Writing>(), write, { keepSuccessOutput: true });
  handle("echo", bytes, (payload) => payload);
  handle("zeros", json<number>(), (count) => new Uint8Array(count));
  handle("add", json<{ a: number; b: number }>(), ({ a, b }) => ({ sum: a + b }));
  handle("describe", bytes, (_, { idempotencyKey, attempt, token }) => `${idempotencyKey} ${attempt} ${token}`);
  handle("tenant", bytes, (_, { job }) => job.tenant);
  handle("need", bytes, () => accessSync(process.env.NEEDS ?? ""));
  handle("sleep", json<number>(), (ms) => sleep(ms));
  handle("hold", text, async (path, execution) => {
    const { id, signal } = execution;
    execution.progress(3, { total: 10, message: "holding" });
    signal.addEventListener("abort", () => say("stopped", id, signal.reason.reason));
    while (!existsSync(path)) await sleep(20, undefined, { signal });
  });
  handle("fail", text, (how) => {
    throw {
      plain: new Declined("declined"),
      permanent: new PermanentError("declined"),
      later: new RetryAfter(90_000, "declined"),
      snooze: new Snooze(60_000),
      odd: new Error("wrapped", { cause: new Declined("declined") }),
      derived: new CardDeclined("declined"),
      url: new Error("declined: postgres://shop:k3Jd8sPq@db/shop"),
      leak: new Error(`declined: ${process.env.RAFTSCHED_TOKEN}`),
      crash: "declined \ud800",
    }[how];
  });
  handle("resume", bytes, (_, execution) => {
    const last = execution.lastProgress(json());
    if (last) return last;
    execution.progress({ cursor: 7 });
    throw new RetryAfter(0);
  });
  handle("follow", text, async (step, execution) => `${await execution.upstreamResult(step, text)}!`);
  handle("once", json<{ key: string; ms: number; failures: number }>(), async ({ key, ms, failures }, execution) => {
    const work = async () => {
      say("effect", key || execution.idempotencyKey);
      return sleep(ms, `typescript/${execution.token}`);
    };
    const result = await execution.dedup(text, work, { key });
    say("saw", key || execution.idempotencyKey, result);
    if (execution.attempt <= failures) throw new RetryAfter(0);
    return result;
  });
  handle("compute", json<number>(), async (ms) => {
    await sleep(0);
    for (const end = performance.now() + ms; performance.now() < end; );
  });
  handle("block", text, (path) => {
    while (!existsSync(path)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
  });
  handle("hang", bytes, () => new Promise(() => {}));
  handle("linger", text, async (path) => {
    while (!existsSync(path)) await sleep(20);
  });
  handle("long", json<{ stops: number; then: string }>(), async ({ stops, then }, execution) => {
    const outlived = execution.lastProgress(json<number>()) ?? 0;
    if (outlived === stops) return outlived;
    execution.progress(outlived);
    await aborted(execution.draining);
    say("draining", execution.id);
    if (then !== "yield") {
      await aborted(execution.signal);
      say("stopped", execution.id, execution.signal.reason.reason);
      await sleep(50);
    }
    execution.progress(outlived + 1);
    if (then === "raise") throw new PermanentError("stopped");
    if (then !== "return") throw new Snooze(then === "yield" ? 1 : 60_000);
  });
  handle("consume", bytes, (payload) => structuredClone(payload, { transfer: [payload.buffer as ArrayBuffer] }));
  handle("register", bytes, () => {
    try {
      app.handle("late", bytes, same);
      return "accepted";
    } catch {
      return "refused";
    }
  });
  for (const [name, { decode, native, notation }] of Object.entries(kinds)) {
    handle(`take.${name}`, decode, (value) => ({ value: notation(value) }));
    handle(`give.${name}`, json<{ value: unknown }>(), ({ value }) => native(value));
    handle(`keep.${name}`, json<{ key: string; value: unknown }>(), async ({ key, value }, execution) => ({
      value: notation(await execution.dedup(decode, () => native(value), { key })),
    }));
  }
  return app;
}

async function calls(client: Client): Promise<void> {
  for await (const line of createInterface({ input: process.stdin })) {
    const { send, read, queue, kind, value } = JSON.parse(line);
    const { decode, native, notation } = kinds[kind];
    try {
      if (send) say((await client.create(send, { queue, payload: native(value) })).id);
      else say(JSON.stringify({ value: notation(await client.waitResult(BigInt(read), decode)) }));
    } catch (error) {
      say("error", ...(error instanceof RaftschedError ? [error.reason, error.field] : [error]));
    }
  }
}

async function misspell(what: string): Promise<void> {
  const options: object = { colour: "red" };
  if (what === "job") await new Client().create("echo", options);
  if (what === "client") new Client(options);
  if (what === "worker") new Worker(options);
  say("accepted");
}

async function tour(client: Client, namespace: string): Promise<void> {
  const here = { namespace, queue };
  const sum = await client.create("add", { ...here, payload: { a: 2, b: 3 }, requestId: namespace });
  say("sum", (await client.waitResult(sum.id, json<{ sum: number }>())).sum);
  const again = await client.create("add", { ...here, payload: { a: 2, b: 3 }, requestId: namespace });
  say("same", again.id === sum.id);

  const { jobIds } = await client.createWorkflow([
    { ...here, name: "first", handler: "echo", payload: "hi" },
    { ...here, name: "second", handler: "follow", payload: "first", dependsOn: ["first"] },
  ]);
  say("workflow", await client.waitResult(jobIds[1], text));

  const failing = await client.create("fail", { ...here, payload: "plain", maxAttempts: 2, backoffMs: 1 });
  const reason = await client.waitResult(failing.id, text).catch((error) => error.reason);
  say("failed", reason === "JOB_FAILED", (await client.get(failing.id)).lastRun?.attempt);

  const { id, schedule, runTimeout } = await client.create("echo", { ...here, everyMs: 3.6e6, runTimeoutMs: 60_000 });
  say("every", schedule.case === "interval" && schedule.value.every?.seconds, runTimeout?.seconds);
  say("paused", (await client.call(JobService.method.pauseJob, { id, note: "holiday" })).job?.pauseNote);
  say("cancelled", (await client.cancel(id)).state === JobState.CANCELLED);

  const job = { namespace, handler: "later", schedule: { case: "delay", value: { seconds: 3600n } } } as const;
  await client.call(JobService.method.bulkCreateJobs, { requests: Array.from({ length: 120 }, () => ({ job })) });
  let count = 0;
  for await (const _ of client.jobs({ namespace, handler: "later" })) count++;
  say("listed", count);

  for await (const _ of client.stream(EventService.method.watchEvents, {})) {
    say("watched", true);
    break;
  }
  await client.create("no handler");
}

async function keys(client: Client, namespace: string): Promise<void> {
  const hold = task("hold", { namespace, queue: "keys", payload: text, key: (payload) => payload[0] });
  async function send(payload: string, options: SendOptions) {
    const { id, merged } = await client.send(hold, payload, options);
    say(id, merged);
  }
  await send("a1", { delayMs: 60_000 });
  await send("a2", { delayMs: 3.6e6, maxDelayMs: 3.6e6, concurrencyKey: "host", concurrencyRatePerS: 2.5 });
  await send("other", { key: "a", ifWaiting: IfWaiting.KEEP });
  await send("running", { ifRunning: IfRunning.SKIP });
  say(...(await client.sendMany(hold, ["b1", "c1", "b2"])).map(({ id }) => id));
  say(`[${await client.cancelByKey(hold, "c", { tenant: "other" })}]`);
  say(`[${await client.cancelByKey(hold, "c")}]`);
  await send("empty", { key: "" });
}

async function schedules(client: Client, namespace: string, start: Date): Promise<void> {
  const add = task<{ a: number; b: number }>("add", { namespace, queue: namespace });
  const payload = { a: 2, b: 3 };
  const [fortnightly, yearly] = [{ everyMs: 14 * 86_400_000, timeZone: "Europe/Berlin", start }, { cron: "@yearly" }];
  async function save(paused?: boolean) {
    const { nextRun } = await client.schedule(add, "user-7/a", payload, { ...fortnightly, paused });
    say(nextRun ? nextRun.getTime() / 1000 : "none");
  }
  await save();
  say(await client.resumeSchedule(add, "user-7/a"), await client.resumeSchedule(add, "unknown"));
  await save();
  say(await client.pauseSchedule(add, "user-7/a"));
  await save(false);
  await client.scheduleMany(add, [
    { name: "user-7/b", payload, ...yearly },
    { name: "user-7/c", payload, everyMs: 3.6e6 },
    { name: "user-70/a", payload, ...fortnightly },
    { name: "now", payload, runAt: new Date() },
  ]);
  const names = [];
  for await (const job of client.schedules(add, "user-7/")) names.push(job.name);
  say(...names);
  say(await client.unschedule(add, "user-7/b"), await client.unschedule(add, "user-7/b"));
  say(await client.unscheduleAll(add, "user-7/"));
  const good = { name: "good", payload, ...yearly };
  await client
    .scheduleMany(add, [good, { ...good, name: "bad", timeZone: "Mars" }])
    .catch(({ reason, field }) => say("error", reason, field));
  await client.unscheduleAll(add, "user-7");
}

try {
  const [mode, name, timeoutMs] = process.argv.slice(2);
  if (mode === "worker") await worker().run();
  if (mode === "tour") await tour(new Client(), name);
  if (mode === "keys") await keys(new Client(), name);
  if (mode === "schedules") await schedules(new Client(), name, new Date(Number(process.argv[4]) * 1000));
  if (mode === "fax") {
    const fax = task("hold", { payload: text, atMostOnce: true, atMostOnceGraceMs: 600_000 });
    say((await new Client().send(fax, process.argv[4], { queue: name, fifo: true })).id);
  }
  if (mode === "calls") await calls(new Client({ timeoutMs: Number(name) }));
  if (mode === "misspell") await misspell(name);
  if (mode === "list") for await (const job of new Client().jobs()) say(job.id);
  if (mode === "wait") {
    try {
      say(await new Client().waitResult(BigInt(name), text));
    } catch (error) {
      if (!(error instanceof RaftschedError && error.resultRemoved)) throw error;
      say("removed");
    }
  }
  if (mode === "create") {
    const client = new Client({ timeoutMs: Number(timeoutMs) });
    const job = await client.create("echo", { name, cron: "0 0 1 1 *" });
    say(job.id, (await client.get(job.id)).name);
  }
} catch (error) {
  if (error instanceof RaftschedError) say("error", error.reason, error.field);
  throw error;
}
