/** Tests of SendJobs streams against a scripted node. The conformance suite has the rules that all SDKs share. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { EventEmitter, on, once } from "node:events";
import { test } from "node:test";
import { promisify } from "node:util";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { experimental, Metadata, Server, ServerCredentials, status } from "@grpc/grpc-js";
import { Client } from "raftsched";
import { JobService } from "raftsched/v1/job";

const CREATED = { case: "created", value: { job: { id: 1n } } };

/** `next` returns the next create that arrives. Its `send` is missing if it came by CreateJob. */
async function scriptedNode(t, { hungStreams = 0 } = {}) {
  const [server, events] = [new Server(), new EventEmitter()];
  const arrivals = on(events, "create");
  const serve = ({ name, input, output }, type, handler) => {
    const encode = (message) => Buffer.from(toBinary(output, create(output, message)));
    server.register(`/${JobService.typeName}/${name}`, handler, encode, (bytes) => fromBinary(input, bytes), type);
  };
  serve(JobService.method.createJob, "unary", (call, done) => {
    events.emit("create", { call, respond: () => done(null, CREATED.value) });
  });
  serve(JobService.method.sendJobs, "bidi", (call) => {
    if (hungStreams-- > 0) return;
    call.sendMetadata(new Metadata());
    call.on("data", ({ sends }) => {
      const respond = (outcome = CREATED) => call.write({ outcomes: sends.map(() => ({ outcome })) });
      events.emit("create", { call, send: sends[0], sends, respond });
    });
  });
  const port = await promisify(server.bindAsync).call(server, "127.0.0.1:0", ServerCredentials.createInsecure());
  const nodes = [`127.0.0.1:${port}`];
  const client = new Client({ nodes });
  t.after(() => server.forceShutdown());
  const next = async () => (await arrivals.next()).value[0];
  const createOne = async (options) => {
    const [created, arrival] = [client.create("mail", options), await next()];
    arrival.respond();
    await created;
    return arrival;
  };
  return { nodes, client, next, createOne };
}

test("a send keeps the process alive, but an idle stream does not", async (t) => {
  const { nodes, next } = await scriptedNode(t);
  // The last timer fires only if something else keeps the event loop running.
  const script = `new (require("raftsched").Client)(${JSON.stringify({ nodes })}).create("mail").then(({ id }) => {
    console.log(String(id));
    setTimeout(() => process.exit(1), 10_000).unref();
  })`;
  const [exited, { send, respond }] = [promisify(execFile)(process.execPath, ["-e", script]), await next()];
  assert.ok(send);
  respond();
  assert.equal((await exited).stdout, "1\n");
});

test("each create carries its own trace, also one that is too large for a stream", async (t) => {
  const { createOne } = await scriptedNode(t);
  const [registry, parents] = [Symbol.for("opentelemetry.js.api.1"), ["a", "b", "c"]];
  globalThis[registry] = {
    context: { active: () => parents.shift() },
    propagation: { inject: (parent, carrier, setter) => setter.set(carrier, "traceparent", parent) },
  };
  t.after(() => delete globalThis[registry]);
  const [a, b, c] = [await createOne(), await createOne(), await createOne({ payload: "x".repeat(600_000) })];
  assert.equal(a.call, b.call);
  assert.deepEqual([a.send.traceparent, b.send.traceparent, ...c.call.metadata.get("traceparent")], ["a", "b", "c"]);
});

test("creates share the next message, and a close ends the stream but an abort does not", async (t) => {
  const { client, next } = await scriptedNode(t);
  const controller = new AbortController();
  const abortable = () => assert.rejects(client.create("mail", { signal: controller.signal }), { name: "AbortError" });
  const [sent, held, unsent] = [abortable(), await next(), abortable()];
  const creates = Array.from({ length: 40 }, () => client.create("mail"));
  controller.abort();
  await Promise.all([sent, unsent]);
  held.respond();
  const { call, sends, respond } = await next();
  assert.equal(call, held.call);
  assert.equal(sends.length, 40);
  respond();
  await Promise.all(creates);
  client.close();
  await once(call, "cancelled");
});

test("a stream without headers gives way to another stream", async (t) => {
  const { createOne } = await scriptedNode(t, { hungStreams: 1 });
  assert.ok((await createOne()).send);
});

test("waiting creates leave a node that cannot serve", async (t) => {
  const { client, next } = await scriptedNode(t);
  const controller = new AbortController();
  const [first, bad] = [client.create("mail", { signal: controller.signal }), await next()];
  const [second, peer] = [client.create("mail"), bad.call.getPeer()];
  controller.abort();
  await assert.rejects(first, { name: "AbortError" });
  bad.respond({ case: "error", value: { code: status.UNAVAILABLE } });
  const { call, respond } = await next();
  assert.notEqual(call.getPeer(), peer);
  respond();
  await second;
});

test("no retry begins without the time for it", async (t) => {
  let nowMs = performance.now();
  t.mock.method(performance, "now", () => nowMs);
  const { client, next } = await scriptedNode(t);
  const [created, first] = [client.create("mail", { timeoutMs: 60_000 }), await next()];
  nowMs += 59_950;
  first.respond({ case: "error", value: { code: status.UNAVAILABLE, message: "the only attempt" } });
  next().then(({ respond }) => respond());
  await assert.rejects(created, /the only attempt/);
});

test("a write that times out during the name lookup is not in doubt", async (t) => {
  const { client } = await scriptedNode(t);
  t.after(() => client.close());
  const resolver = experimental.createResolver({ scheme: "dns", path: "localhost:1" }, () => true, {});
  t.mock.method(Object.getPrototypeOf(resolver), "updateResolution", () => {});
  const paused = client.call(JobService.method.pauseJob, { id: 1n }, { timeoutMs: 20 });
  await assert.rejects(paused, { reason: "DEADLINE_EXCEEDED" });
});

test("under a backlog, the oldest creates give way if they have less than two round trips left", async (t) => {
  let nowMs = performance.now();
  t.mock.method(performance, "now", () => nowMs);
  const { client, next } = await scriptedNode(t);
  const [first, slow] = [client.create("mail"), await next()];
  const oldest = assert.rejects(client.create("oldest", { timeoutMs: 2_500 }), { reason: "OVERLOADED" });
  const creates = Array.from({ length: 250 }, () => client.create("mail"));
  nowMs += 2_000;
  slow.respond();
  const { send, sends, respond } = await next();
  assert.deepEqual([send.request.job.handler, sends.length], ["mail", 250]);
  respond();
  await Promise.all([first, oldest, ...creates]);
});
