/** Runs one attempt of a handler without a cluster. */

import { StringDecoder } from "node:string_decoder";
import { create, toBinary } from "@bufbuild/protobuf";
import type { Client } from "../client.js";
import { invalid } from "../errors.js";
import { type AttemptState, type Backend, Execution } from "../execution.js";
import { Shutdown, Snooze, unwrapFinal, unwrapShutdown } from "../failures.js";
import { Flow } from "../flow/flow.js";
import { withDefault } from "../flow/step-retries.js";
import type { JournalEntry } from "../gen/raftsched/v1/child_pb.js";
import type { Job } from "../gen/raftsched/v1/job_pb.js";
import { LeaseBatchSchema, UpstreamState } from "../gen/raftsched/v1/worker_pb.js";
import { encodePayload, retryOf } from "../job-options.js";
import { checkOptions, type Shape } from "../options.js";
import { Batch } from "../session/batch.js";
import type { Task } from "../task.js";
import { decodeResult, type Encoded, encode, json } from "../values.js";
import type { Handlers } from "./handlers.js";
import { rounds, testCluster } from "./test-cluster.js";

const DEFAULT_GRACE_MS = 3_600_000;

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
  /** Receives the steps, sleeps, cleanups and patches. Attempts that get the same array are runs of one execution. */
  journal?: JournalEntry[];
  /** Holds the jobs that a cancel would start, by their names in `onCancel`. Pass it to all runs of an execution. */
  cleanups?: Map<string, Job>;
  /** Is called with the payload of `continueAsNew`, which empties `journal`. Pass both to the next attempt. */
  onContinue?: (payload: unknown) => void;
  signal?: AbortSignal;
  draining?: AbortSignal;
  /** Becomes `execution.client`. It needs only the methods that the handler calls. */
  client?: Partial<Client>;
  /** Is called with the value of each progress report. */
  onProgress?: (value: unknown) => void;
  /** Is called with the text of each `execution.log` and `execution.write`, without masking. */
  onOutput?: (text: string) => void;
}

const TEST_OPTIONS: Shape<TestOptions> = {
  attempt: "a number",
  scheduledFor: "anything",
  lastProgress: "anything",
  upstreams: "an object",
  keys: "an object",
  journal: "a list",
  cleanups: "an object",
  onContinue: "a function",
  signal: "an AbortSignal",
  draining: "an AbortSignal",
  client: "an object",
  onProgress: "a function",
  onOutput: "a function",
};

/** Returns an Execution that needs no cluster, for a test that calls a handler's function directly. */
export function testExecution(options: TestOptions = {}): Execution {
  return runOf({ handler: "test", defaults: {}, payload: json() }, "", options).execution;
}

export async function testAttempt<R>(
  handlers: Handlers,
  task: Task<unknown, R>,
  value: unknown,
  options: TestOptions,
): Promise<R> {
  if (!handlers.byName.has(task.handler)) throw invalid("task", `this worker has no handler "${task.handler}"`);
  const { payload, contentType } = encodePayload(value, task.payload);
  const { execution, flow } = runOf(task, contentType, options, handlers);
  handlers.flows.add(task.handler);
  try {
    let result: Encoded;
    try {
      result = handlers.encodeResult(await handlers.call(payload, execution), execution);
    } catch (thrown) {
      throw await flow.onThrow(thrown);
    }
    await flow.onReturn();
    return decodeResult(task.result, result.data, result.encoding);
  } catch (thrown) {
    const error = unwrapShutdown(thrown);
    if (!(error instanceof Snooze || execution.signal.aborted)) handlers.onFailure(error, execution);
    await Promise.all(handlers.pendingHooks);
    throw unwrapFinal(error);
  }
}

function runOf(
  { handler, defaults, payload: decode }: Pick<Task<unknown>, "handler" | "defaults" | "payload">,
  contentType: string,
  options: TestOptions,
  handlers?: Handlers,
): { execution: Execution; flow: Flow } {
  checkOptions(options, TEST_OPTIONS);
  const { namespace = "default", queue = "default", tenant, atMostOnce } = defaults;
  const retry = retryOf(defaults);
  const maxAttempts = atMostOnce ? retry?.maxAttempts || 1 : withDefault(retry).maxAttempts || 3;
  const atMostOnceGraceMs = BigInt(atMostOnce ? Math.round(defaults.atMostOnceGraceMs ?? DEFAULT_GRACE_MS) : 0);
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
    kinds: [
      {
        handler,
        namespace,
        queue,
        tenant,
        maxAttempts,
        contentType,
        atMostOnceGraceMs,
        retry: { ...withDefault(retry), maxAttempts },
      },
    ],
    rounds: { 1: BigInt(rounds.get(options.journal ?? []) ?? 0) },
    upstreams: [{ executionId: 1n, executions: upstreams }],
    progress: options.lastProgress === undefined ? {} : { 1: { value: encode(options.lastProgress, json()).data } },
  });
  const { keys = new Map(), journal = [], cleanups = new Map() } = options;
  const onContinue = (payload: Uint8Array) => options.onContinue?.(decode(payload));
  const runKey = `1@${batch.scheduledForMs[0]}`;
  const backend: Backend = {
    ...testCluster({ runKey, keys, journal, cleanups, onContinue }, !!atMostOnce),
    get client() {
      if (!options.client) throw invalid("client", "the handler uses execution.client, so the test must pass one");
      return options.client as Client;
    },
    async result(id, decode) {
      const { data, encoding } = encode(upstreams.find(({ executionId }) => executionId === id)?.result);
      return decodeResult(decode, data, encoding);
    },
  };
  const attempt = {
    ...attemptOf(options),
    openFlow: () => flow,
    get flow() {
      return flow;
    },
  };
  const log = (text: string) => (handlers ? handlers.log("warn", text) : process.emitWarning(text));
  const execution = new Execution(new Batch(toBinary(LeaseBatchSchema, batch)), 0, backend, attempt);
  const flow: Flow = new Flow({
    execution,
    cluster: backend,
    skipsPauses: true,
    hasEntries: !!options.journal?.length,
    log,
    onRetry: (text, { errorClass }) =>
      log(
        `${text}; a test skips that pause. If the handler expects ${errorClass}, list it in retry.nonRetryableErrors`,
      ),
  });
  return { execution, flow };
}

function attemptOf({
  signal = new AbortController().signal,
  draining,
  onProgress,
  onOutput,
}: TestOptions): Omit<AttemptState, "openFlow"> {
  const drain = new AbortController();
  if (draining?.aborted) drain.abort(new Shutdown());
  else draining?.addEventListener("abort", () => drain.abort(new Shutdown()));
  const decoder = new StringDecoder();
  return {
    signal,
    cancelled: signal,
    draining: drain.signal,
    report: ({ value }) => onProgress?.(json()(value)),
    write: (data) => onOutput?.(typeof data === "string" ? data : decoder.write(data as Buffer)),
  };
}
