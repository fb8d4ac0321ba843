/** Runs one attempt of a handler without a cluster. */

import { create, toBinary } from "@bufbuild/protobuf";
import type { Client } from "../client.js";
import { invalid } from "../errors.js";
import { type AttemptState, type Backend, Execution } from "../execution.js";
import { Shutdown, Snooze, unwrapShutdown } from "../failures.js";
import { LeaseBatchSchema, UpstreamState } from "../gen/raftsched/v1/worker_pb.js";
import { encodePayload } from "../job-options.js";
import { checkOptions, type Shape } from "../options.js";
import { Batch } from "../session/batch.js";
import type { Task } from "../task.js";
import { decodeResult, encode, json } from "../values.js";
import type { Handlers } from "./handlers.js";

/** The circumstances of an attempt in a test. */
export interface TestOptions {
  /** Default: 1. */
  attempt?: number;
  /** Default: the epoch, so that all attempts have the same idempotency key. */
  scheduledFor?: Date;
  /** The progress value of an earlier attempt. */
  lastProgress?: unknown;
  /** The results of upstreams, by step name. */
  upstreams?: Record<string, unknown>;
  /** The completed dedup keys. Pass the same map to several attempts, and they share their keys. */
  keys?: Map<string, Uint8Array>;
  signal?: AbortSignal;
  draining?: AbortSignal;
  /** Becomes `execution.client`. It needs only the methods that the handler calls. */
  client?: Partial<Client>;
  /** Is called with the value of each progress report. */
  onProgress?: (value: unknown) => void;
}

const TEST_OPTIONS: Shape<TestOptions> = {
  attempt: "a number",
  scheduledFor: "anything",
  lastProgress: "anything",
  upstreams: "an object",
  keys: "an object",
  signal: "an AbortSignal",
  draining: "an AbortSignal",
  client: "an object",
  onProgress: "a function",
};

/** Returns an Execution that needs no cluster, for a test that calls a handler's function directly. */
export function testExecution(options: TestOptions = {}): Execution {
  return executionOf({ handler: "test", defaults: {} }, "", options);
}

export async function testAttempt<R>(
  handlers: Handlers,
  task: Task<unknown, R>,
  value: unknown,
  options: TestOptions,
): Promise<R> {
  if (!handlers.byName.has(task.handler)) throw invalid("task", `this worker has no handler "${task.handler}"`);
  const { payload, contentType } = encodePayload(value, task.payload);
  const execution = executionOf(task, contentType, options);
  try {
    const { data, encoding } = handlers.encodeResult(await handlers.call(payload, execution), execution);
    return decodeResult(task.result, data, encoding);
  } catch (thrown) {
    const error = unwrapShutdown(thrown);
    if (!(error instanceof Snooze || execution.signal.aborted)) handlers.onFailure(error, execution);
    await Promise.all(handlers.pendingHooks);
    throw error;
  }
}

function executionOf(
  { handler, defaults }: Pick<Task<unknown>, "handler" | "defaults">,
  contentType: string,
  options: TestOptions,
): Execution {
  checkOptions(options, TEST_OPTIONS);
  const { namespace = "default", queue = "default", tenant, maxAttempts = 3 } = defaults;
  // The execution and its job have the id 1, and the upstreams have the following ids.
  const upstreams = Object.entries(options.upstreams ?? {}).map(([node, result], index) => {
    const id = BigInt(index + 2);
    return { node, result, jobId: id, executionId: id, state: UpstreamState.SUCCEEDED };
  });
  const batch = create(LeaseBatchSchema, {
    token: 1n,
    executionIds: [1n],
    jobIds: [1n],
    scheduledForMs: [BigInt(options.scheduledFor?.getTime() ?? 0)],
    attempts: [options.attempt ?? 1],
    kinds: [{ handler, namespace, queue, tenant, maxAttempts, contentType }],
    upstreams: [{ executionId: 1n, executions: upstreams }],
    progress: options.lastProgress === undefined ? {} : { 1: { value: encode(options.lastProgress, json()).data } },
  });
  const keys = options.keys ?? new Map<string, Uint8Array>();
  const backend: Backend = {
    get client() {
      if (!options.client) throw invalid("client", "the handler uses execution.client, so the test must pass one");
      return options.client as Client;
    },
    async call({ name }) {
      throw new Error(`${name} needs a cluster: test this handler against \`raftsched dev\``);
    },
    async result(id, decode) {
      const { data, encoding } = encode(upstreams.find(({ executionId }) => executionId === id)?.result);
      return decodeResult(decode, data, encoding);
    },
    claim: async ({ key = "" }) => ({
      claimed: !keys.has(key),
      completed: keys.has(key),
      result: keys.get(key) ?? new Uint8Array(),
    }),
    complete: async ({ key = "", result }) => keys.set(key, Buffer.from(result ?? [])),
  };
  return new Execution(new Batch(toBinary(LeaseBatchSchema, batch)), 0, backend, attemptOf(options));
}

function attemptOf({ signal = new AbortController().signal, draining, onProgress }: TestOptions): AttemptState {
  const drain = new AbortController();
  if (draining?.aborted) drain.abort(new Shutdown());
  else draining?.addEventListener("abort", () => drain.abort(new Shutdown()));
  return { signal, draining: drain.signal, report: ({ value }) => onProgress?.(json()(value)) };
}
