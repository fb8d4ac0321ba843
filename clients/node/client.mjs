// Registers a job from Node.js, cancels it, and shows how an error tells its reason: node client.mjs [HOST:PORT ...]
//
// npm install @grpc/grpc-js @grpc/proto-loader
import { randomUUID } from "node:crypto";
import { fileURLToPath } from "node:url";
import grpc from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";

const PROTO = process.env.RAFTSCHED_PROTO ?? fileURLToPath(new URL("../../proto", import.meta.url));
const ATTEMPTS = 10;
const DEADLINE_MS = 3_000;
const RETRIED = new Set([grpc.status.UNAVAILABLE, grpc.status.DEADLINE_EXCEEDED]);
const OPTIONS = { "grpc.enable_http_proxy": 0, "grpc.keepalive_time_ms": 10_000, "grpc.keepalive_permit_without_calls": 1 };

const definition = loadSync("raftsched/v1/job.proto", { includeDirs: [PROTO], longs: String, enums: String, oneofs: true });
const { JobService } = grpc.loadPackageDefinition(definition).raftsched.v1;
const errorTypes = loadSync(fileURLToPath(new URL("errors.proto", import.meta.url)), { defaults: true });
const named = process.argv.slice(2).join(" ") || process.env.RAFTSCHED_NODES || "127.0.0.1:7101 127.0.0.1:7102 127.0.0.1:7103";
const addresses = named.split(/[\s,]+/).filter(Boolean);
const nodes = addresses.map((address) => new JobService(address, grpc.credentials.createInsecure(), OPTIONS));

// Returns the error's detail of this type, if it has one. grpc-js leaves the details encoded.
function detailOf(error, type) {
  const [encoded] = error.metadata?.get("grpc-status-details-bin") ?? [];
  const details = encoded ? errorTypes["google.rpc.Status"].deserialize(encoded).details : [];
  const detail = details.find(({ typeUrl }) => typeUrl.endsWith(`/${type}`));
  return detail && errorTypes[type].deserialize(detail.value);
}

const reasonOf = (error) => detailOf(error, "google.rpc.ErrorInfo")?.reason;

// Any node takes any call; with a request_id in the request a retry on another node cannot do it twice.
async function call(method, request) {
  for (let attempt = 1; ; attempt++) {
    const node = nodes[attempt % nodes.length];
    try {
      return await new Promise((resolve, reject) =>
        node[method](request, { deadline: Date.now() + DEADLINE_MS }, (error, answer) => (error ? reject(error) : resolve(answer))),
      );
    } catch (error) {
      const mayRetry = RETRIED.has(error.code) || reasonOf(error) === "OVERLOADED";
      if (!mayRetry || attempt === ATTEMPTS) throw error;
      await new Promise((resolve) => setTimeout(resolve, 50 * attempt));
    }
  }
}

const inAnHour = Math.floor(Date.now() / 1000) + 3600;
const created = await call("CreateJob", {
  job: { handler: "mail.send", payload: Buffer.from("Ada"), contentType: "text/plain", runAt: { seconds: inAnHour } },
  requestId: randomUUID(),
});
console.log(`registered job ${created.job.id}, ${created.job.state}`);
const cancelled = await call("CancelJob", { id: created.job.id, requestId: randomUUID() });
console.log(`job ${cancelled.job.id} is ${cancelled.job.state}`);
try {
  await call("CreateJob", { job: { handler: "not allowed!", runAt: { seconds: inAnHour } }, requestId: randomUUID() });
} catch (error) {
  if (reasonOf(error) !== "INVALID_FIELD") throw error;
  const [{ field }] = detailOf(error, "google.rpc.BadRequest").fieldViolations;
  console.log(`refused: ${reasonOf(error)} in ${field}`);
}
nodes.forEach((node) => node.close());
