/** Tests of SendJobs streams against a scripted node. The conformance suite has the rules that all SDKs share. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { EventEmitter, on, once } from "node:events";
import { test } from "node:test";
import { promisify } from "node:util";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Metadata, Server, ServerCredentials, status } from "@grpc/grpc-js";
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
    const respond = (outcome = CREATED) => call.write({ outcomes: [{ outcome }] });
    call.on("data", ({ sends: [send] }) => events.emit("create", { call, send, respond }));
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

test("a burst uses one connection and 32 streams", async (t) => {
  const { client, next } = await scriptedNode(t);
  const creates = Array.from({ length: 40 }, () => client.create("mail"));
  const arrivals = await Promise.all(creates.map(next));
  assert.equal(arrivals.filter(({ send }) => send).length, 32);
  assert.equal(new Set(arrivals.map(({ call }) => call.getPeer())).size, 1);
  for (const { respond } of arrivals) respond();
  await Promise.all(creates);
});

test("an abort and a close end their streams", async (t) => {
  const { client, next, createOne } = await scriptedNode(t);
  const controller = new AbortController();
  const [aborted, held] = [client.create("mail", { signal: controller.signal }), await next()];
  controller.abort();
  await Promise.all([assert.rejects(aborted, { name: "AbortError" }), once(held.call, "cancelled")]);
  const { call, send } = await createOne();
  assert.ok(send);
  client.close();
  await once(call, "cancelled");
});

test("a stream without headers gives way to another stream", async (t) => {
  const { createOne } = await scriptedNode(t, { hungStreams: 1 });
  assert.ok((await createOne()).send);
});

test("a stream that works outlasts the replacement of its connection", async (t) => {
  const { client, next, createOne } = await scriptedNode(t);
  const [first, good] = [client.create("mail"), await next()];
  const [second, bad] = [client.create("mail"), await next()];
  bad.respond({ case: "error", value: { code: status.UNAVAILABLE } });
  const retry = await next();
  assert.notEqual(retry.call.getPeer(), good.call.getPeer());
  good.respond();
  await first;
  assert.equal((await createOne()).call, good.call);
  retry.respond();
  await second;
});
