/** The suite's program in TypeScript; __init__.py describes it. */

import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import {
  bytes,
  Client,
  type Decoder,
  type Execution,
  JobState,
  json,
  PermanentError,
  RaftschedError,
  RetryAfter,
  Snooze,
  text,
  Worker,
} from "raftsched";
import { EventService } from "raftsched/v1/event";
import { JobService } from "raftsched/v1/job";

const queue = "conformance";
const say = (...words: unknown[]) => console.log(words.join(" "));

class Declined extends Error {
  override name = "app.Declined";
  request = { headers: { authorization: "a-secret" } };
}

function worker(): Worker {
  const app = new Worker({ queues: [queue], concurrency: 4, graceMs: Number(process.env.GRACE_MS ?? 60_000) });
  const handle = <T>(name: string, decode: Decoder<T>, handler: (payload: T, execution: Execution) => unknown) =>
    app.handle(name, decode, (payload, execution) => {
      say("begin", execution.id);
      return handler(payload, execution);
    });

  handle("echo", bytes, (payload) => payload);
  handle("zeros", json<number>(), (count) => new Uint8Array(count));
  handle("add", json<{ a: number; b: number }>(), ({ a, b }) => ({ sum: a + b }));
  handle("describe", bytes, (_, { idempotencyKey, attempt, token }) => `${idempotencyKey} ${attempt} ${token}`);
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
  return app;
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

try {
  const [mode, name, timeoutMs] = process.argv.slice(2);
  if (mode === "worker") await worker().run();
  if (mode === "tour") await tour(new Client(), name);
  if (mode === "wait") say(await new Client().waitResult(BigInt(name), text));
  if (mode === "create") {
    const client = new Client({ timeoutMs: Number(timeoutMs) });
    const job = await client.create("echo", { name, cron: "0 0 1 1 *" });
    say(job.id, (await client.get(job.id)).name);
  }
} catch (error) {
  if (error instanceof RaftschedError) say("error", error.reason, error.field);
  throw error;
}
