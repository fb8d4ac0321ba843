/** The object that a handler receives: the execution's metadata, and the calls that the handler makes for it. */

import { format, types } from "node:util";
import { create } from "@bufbuild/protobuf";
import { status } from "@grpc/grpc-js";
import { type Client, type NewJob, optionsOf } from "./client.js";
import { invalid, RaftschedError } from "./errors.js";
import { KeyBusy } from "./failures.js";
import type { Children, Items } from "./flow/children.js";
import type { Flow, WaitOptions } from "./flow/flow.js";
import type { Cluster } from "./flow/run.js";
import { withSendChecks } from "./flow/sends.js";
import type { SleepOptions } from "./flow/sleeps.js";
import type { StepOptions } from "./flow/steps.js";
import {
  type JobKind,
  type ProgressReport,
  ProgressReportSchema,
  type UpstreamExecution,
  UpstreamState,
} from "./gen/raftsched/v1/worker_pb.js";
import { duration } from "./job-options.js";
import { mask } from "./masking.js";
import { checkOptions, checkType, type Shape } from "./options.js";
import { withAuthor } from "./schedules.js";
import type { Batch } from "./session/batch.js";
import { withoutBigints } from "./stringify.js";
import type { Fixed, SendOptions, Task } from "./task.js";
import { type Decoder, decodeResult, encodeResult, isJson, json } from "./values.js";

const MAX_PROGRESS_BYTES = 4 << 10;
const STEP_OPTIONS: Shape<StepOptions<unknown>> = {
  decode: "a function",
  errors: "a list of classes",
  retry: "an object",
  maxAttempts: "a number",
  backoffMs: "a number",
};

/** Identifies work that should be done only once. */
export interface Key {
  /** The key, which all handlers of a namespace share, whatever their language. Default: the idempotency key. */
  key?: string;
  /** How long the cluster remembers the key. Default: 7 days, and while the execution can still run or be replayed. */
  keepMs?: number;
}

export interface SpawnOptions {
  /** Distinguishes the spawns of one handler, so each needs its own. Default: "". */
  key?: string;
}

/** Describes one attempt to its handler. An execution may run more than once. */
export class Execution {
  readonly id: bigint;
  readonly jobId: bigint;
  /** The occurrence's time on its schedule, without jitter, backoff or delay. */
  readonly scheduledFor: Date;
  /** A key that is the same for every attempt of the occurrence, also inside steps, and in the SDKs of all languages. */
  readonly runIdempotencyKey: string;
  /** Counts from 1. A failure increments it, but a lost lease does not. */
  readonly attempt: number;
  /**
   * The fencing token, which increases with every lease. An external store that remembers the highest token can reject
   * the writes of a stale attempt.
   */
  readonly token: bigint;
  /** The job's handler, namespace, queue, tenant, content type, run timeout, retry policy and grace time. */
  readonly job: JobKind;
  /**
   * The jobs that this execution depends on. `executionId` is 0 for an upstream that has not run. `error` and
   * `errorClass` say why an upstream has failed.
   */
  readonly upstreams: readonly UpstreamExecution[];
  readonly #lastProgress: Batch["header"]["progress"];
  readonly #rounds: Batch["header"]["rounds"];
  readonly #backend: Backend;
  readonly #attempt: AttemptState;
  /** Counts the functions of `dedup` that are in progress. Later runs do not repeat their sends. */
  #dedups = 0;
  #isInMiddleware = false;

  constructor(batch: Batch, index: number, backend: Backend, attempt: AttemptState) {
    this.id = batch.executionId(index);
    this.jobId = batch.jobId(index);
    this.scheduledFor = new Date(batch.scheduledForMs[index] as number);
    this.runIdempotencyKey = `${this.jobId}@${batch.scheduledForMs[index]}`;
    this.attempt = batch.attempts[index] ?? 1;
    this.token = batch.header.token;
    this.job = batch.job(index);
    const upstreams = batch.upstreams.size && batch.upstreams.get(this.id);
    this.upstreams = upstreams ? [...upstreams.executions, ...upstreams.others] : [];
    this.#lastProgress = batch.header.progress;
    this.#rounds = batch.header.rounds;
    this.#backend = backend;
    this.#attempt = attempt;
  }

  /**
   * The key to give to another service, so that it can ignore a repeated request. Inside a step's function, it is that
   * step's own key, which is the same for all its tries, runs and replays. Elsewhere it is `runIdempotencyKey`, until
   * `continueAsNew` gives each further round its own.
   */
  get idempotencyKey(): string {
    const stepKey = this.#attempt.flow?.stepKey;
    const round = stepKey === undefined && this.#rounds[String(this.id)];
    if (round) return `${this.runIdempotencyKey}-${round.toString(16).padStart(16, "0")}`;
    return stepKey || this.runIdempotencyKey;
  }

  /** Aborts when the handler should stop. Its reason is an ExecutionStopped. */
  get signal(): AbortSignal {
    return this.#attempt.signal;
  }

  /**
   * Like `signal`, but it aborts at once in a cancelled flow with a cleanup too, where `signal` waits for the steps in
   * progress. A long step can watch it, and end where that is safe.
   */
  get cancelled(): AbortSignal {
    return this.#attempt.cancelled;
  }

  /**
   * Aborts as soon as the worker begins to stop. The handler may use the grace period, or save its progress and throw
   * the signal's reason: that is a Snooze, so another worker continues at once.
   */
  get draining(): AbortSignal {
    return this.#attempt.draining;
  }

  /**
   * A client with the worker's addresses and token, whose saves of schedules name this run. The worker closes it.
   * A handler that waits or sleeps must create jobs inside a step or with a `requestId`, or it fails permanently.
   */
  get client(): Client {
    return withSendChecks(withAuthor(this.#backend.client, this.id), (handler) => Execution.admitSend(this, handler));
  }

  /** Applies rule J17 to a send or a `dedup`. It is static, so that handlers do not see it. */
  static admitSend(execution: Execution, handler?: string): Promise<void> | undefined {
    if (execution.#dedups || execution.#isInMiddleware || execution.#attempt.hasEnded) return undefined;
    return execution.#flow.admitSend(handler);
  }

  /** Notes whether middleware runs instead of the handler. Its sends are meant to happen in each run. */
  static setInMiddleware(execution: Execution, isInMiddleware: boolean): void {
    execution.#isInMiddleware = isInMiddleware;
  }

  toJSON(): Record<string, unknown> {
    return { ...withoutBigints(this), idempotencyKey: this.idempotencyKey };
  }

  /**
   * Reports the handler's progress, for display and for the next attempt. The value must encode to at most 4 KiB of
   * JSON. The dashboard shows a numeric value with a total as a bar. The worker sends the latest report once per
   * second, and when the attempt ends.
   */
  progress(value: unknown, options: { total?: number; message?: string } = {}): void {
    checkOptions(options, { total: "a number", message: "anything" });
    const { total = 0, message = "" } = options;
    const encoded = new TextEncoder().encode(JSON.stringify(value) ?? "null");
    if (encoded.length > MAX_PROGRESS_BYTES) {
      throw invalid("value", `has ${encoded.length} bytes as JSON, and the limit is ${MAX_PROGRESS_BYTES}`);
    }
    if (!Number.isFinite(total) || total < 0) throw invalid("total", "must be a finite number of at least 0");
    const sequence = (this.#attempt.progress?.sequence ?? 0n) + 1n;
    const report = { value: encoded, total, message: mask(String(message)).slice(0, 1_000), sequence };
    this.#attempt.report(create(ProgressReportSchema, report));
  }

  /**
   * Writes a line to the attempt's output, formatted as by `console.log`. Viewers see the output while the handler
   * runs. If the attempt fails or is stopped, the cluster keeps its first 16 KiB and its last 48 KiB; see also the
   * option `keepSuccessOutput`. Secrets are masked as in errors. After the handler has ended, this does nothing.
   */
  log(...values: unknown[]): void {
    this.#attempt.write(`${format(...values)}\n`);
  }

  /** Like `log`, for text or UTF-8 that is written as it is. A character may be split between two calls. */
  write(data: string | Uint8Array): void {
    if (typeof data !== "string" && !types.isUint8Array(data))
      throw invalid("data", "must be a string or a Uint8Array; `log` takes other values");
    this.#attempt.write(data);
  }

  /** Returns the latest progress value that an earlier attempt reported, if any. Pass `json()` as the decoder. */
  lastProgress<T>(decode: Decoder<T>): T | undefined {
    const report = this.#lastProgress[String(this.id)];
    return report && decode(report.value);
  }

  /** Returns the result of an upstream, given its step name or job id. Fails with NO_RESULT unless it has succeeded. */
  async upstreamResult<T>(upstream: string | bigint, decode: Decoder<T>): Promise<T> {
    const found = this.upstreams.find(({ node, jobId }) => upstream === node || upstream === jobId);
    if (!found) throw invalid("upstream", `"${upstream}" is not an upstream of this execution`);
    if (!found.executionId && found.state === UpstreamState.SUCCEEDED) {
      throw new RaftschedError(status.NOT_FOUND, "RESULT_REMOVED", `the upstream "${upstream}" has been removed`);
    }
    if (!found.executionId) {
      throw new RaftschedError(status.FAILED_PRECONDITION, "NO_RESULT", `the upstream "${upstream}" has not run`);
    }
    return this.#backend.result(found.executionId, decode, { signal: this.signal });
  }

  /**
   * Claims a key, calls `work`, and stores its result. If the key is already completed, this returns the stored result
   * instead. After an error or a lost lease, the next attempt takes over the key and calls `work` again, although the
   * earlier call may have done a part of the work. Throws KeyBusy while another attempt has claimed the key.
   */
  async dedup<T>(decode: Decoder<T>, work: () => T | Promise<T>, options: Key = {}): Promise<T> {
    checkOptions(options, { key: "a string", keepMs: "a number" });
    const { key, keepMs } = options;
    const keep = duration("keepMs", keepMs);
    const owned = { namespace: this.job.namespace, key: key || this.idempotencyKey, token: this.token };
    const request = { ...owned, keep, executionId: this.id };
    await Execution.admitSend(this);
    const claim = await this.#backend.claim(request, this.signal);
    if (claim.completed) return decodeResult(decode, claim.result);
    if (!claim.claimed) throw new KeyBusy(owned.key);
    this.#dedups++;
    const value = await (async () => work())().finally(() => this.#dedups--);
    let result: Uint8Array | undefined;
    try {
      result = encodeResult(value, decode).data;
    } finally {
      // The key is completed even if the handler was stopped or the result cannot be stored, so that the work is not
      // repeated.
      await this.#backend.complete({ ...owned, result });
    }
    return value;
  }

  /**
   * Starts one child job for each payload: all of them, or none if the iterable throws. After that error, any other
   * call fails the attempt with it. Only one page of jobs is held in memory. The first spawn for a key wins: later runs
   * of the handler get the same children, and do not read the iterable.
   */
  async spawn<P, R>(
    task: Task<P, R>,
    payloads: Items<Fixed<P>>,
    options: SendOptions & SpawnOptions = {},
  ): Promise<Children<R>> {
    checkType("options", options, "an object");
    const { key = "", ...settings } = options;
    return this.#flow.spawn(key, payloads, (payload) => jobFor(task, payload, settings), task.result);
  }

  /** Like `spawn`, for children that differ in their handlers or options. `decode` reads their results. */
  async spawnJobs<R>(
    jobs: Items<Omit<NewJob, "requestId">>,
    decode: Decoder<R>,
    options: SpawnOptions = {},
  ): Promise<Children<R>> {
    checkOptions(options, { key: "a string" });
    return this.#flow.spawn(options.key ?? "", jobs, (job) => job, decode);
  }

  /**
   * Resolves if the children that the handler has spawned so far have ended. Otherwise it throws Suspended. A
   * suspended execution uses no slot and no attempt. If a child has failed, it throws ChildFailed.
   *
   * The code before a wait runs again after it, so put its side effects into `step`.
   */
  wait(options: WaitOptions = {}): Promise<void> {
    return this.#flow.waitForChildren(options);
  }

  /** Returns the value of a signal from `Client.signal`. Until that has come, it suspends the execution like `wait`. */
  waitForSignal<T>(name: string, decode: Decoder<T>, options: Pick<WaitOptions, "timeoutMs"> = {}): Promise<T> {
    return this.#flow.waitForSignal(name, decode, options);
  }

  /** Like `waitForSignal`, for whichever of up to 100 signals comes first. */
  waitAny<N extends string, T>(
    names: readonly N[],
    decode: Decoder<T>,
    options: Pick<WaitOptions, "timeoutMs"> = {},
  ): Promise<{ name: N; value: T }> {
    return this.#flow.waitAny(names, decode, options);
  }

  /**
   * Sleeps for up to a year, without using a slot or an attempt. Like `wait`, it throws Suspended, and the handler
   * starts again from its first line when the time has passed. The time counts from the first run that came here.
   */
  sleep(durationMs: number, options?: SleepOptions): Promise<void> {
    return this.#flow.sleep({ durationMs }, options);
  }

  /** Like `sleep`, until a time by this worker's clock. For a time that has passed, it resolves without suspending. */
  sleepUntil(time: Date, options?: SleepOptions): Promise<void> {
    return this.#flow.sleep({ time }, options);
  }

  /**
   * Calls `work`, and remembers its result. When the handler starts again after a wait, a failure or a replay, this
   * returns that result instead. An error is remembered too, if the handler catches it and makes a further step, spawn
   * or wait. Otherwise, work that has failed or was interrupted is called again.
   *
   * The result passes through JSON, even in the first run. For a Date or a Uint8Array, pass a decoder that restores it.
   * The handler gets an error as StepFailed, unless the option `errors` lists its class.
   * Each step of a handler needs its own name. Spawns, waits and steps are refused inside a step.
   *
   * The step is retried by its job's policy, or by its own `retry`, or `maxAttempts` and `backoffMs`. The handler gets
   * only the last try's error, or a permanent or non-retryable one, and the job's attempts add no tries. Between tries,
   * the step throws Suspended like `sleep`. It keeps its slot instead with `atMostOnce`, and beside other steps until
   * all of them have long pauses ahead.
   *
   * @example await execution.step("charge", charge, { maxAttempts: 10, backoffMs: 5_000 });
   */
  step<T>(name: string, work: () => T | Promise<T>, options: Decoder<T> | StepOptions<T> = {}): Promise<T> {
    const calling: Promise<T> = this.#step(name, work, options).catch((error) => {
      // A drain or a cancel rejects all steps at once. One that the handler has yet to await must not end the process.
      if (this.#attempt.flow?.hasEndedWith(error)) calling.catch(() => {});
      throw error;
    });
    return calling;
  }

  async #step<T>(name: string, work: () => T | Promise<T>, options: Decoder<T> | StepOptions<T>): Promise<T> {
    checkType("work", work, "a function");
    const settings = typeof options === "function" ? { decode: options } : options;
    checkOptions(settings, STEP_OPTIONS);
    return this.#flow.steps.call(name, work, settings);
  }

  /**
   * Chooses between the new and the old code of a flow. Resolves to false for an execution that had passed this point
   * before the call was added, and to true for all others.
   */
  patched(name: string): Promise<boolean> {
    return this.#flow.patched(name);
  }

  /**
   * Names a job that starts as a child if the execution is cancelled, once the handler and the other children have
   * stopped. Another job under the same name replaces it, and `null` withdraws it. Name a cleanup before the step that
   * it undoes, since a cancel may come during that step. From then on, a cancel aborts `signal` only after the steps
   * in progress, or after 570 s. Those learn of it from `cancelled`.
   *
   * Like a wait, the call must not overlap with another. Any error ends the run, so that no step follows without its
   * cleanup.
   *
   * @example await execution.onCancel("refund", refund, order);
   */
  onCancel<P>(name: string, task: Task<P>, payload: Fixed<P>, options?: SendOptions): Promise<void>;
  onCancel(name: string, task: null): Promise<void>;
  onCancel(name: string, task: Task<unknown> | null, payload?: unknown, options: SendOptions = {}): Promise<void> {
    return this.#flow.onCancel(name, task === null ? undefined : () => jobFor(task, payload, options));
  }

  /**
   * Ends the flow's current round, and throws Suspended like a wait. The handler starts again with this payload of its
   * own task, and with an empty journal. The job, its settings and its cleanups stay, and so do the signals that no wait
   * has returned. It fails permanently while a child is unfinished, or has a failure that no wait has reported.
   *
   * @example return execution.continueAsNew(follow, { feed, cursor });
   */
  continueAsNew<P>(task: Task<P>, payload: Fixed<P>): Promise<never> {
    // The job keeps its content type.
    const needsQuotes = typeof payload === "string" && isJson(this.job.contentType);
    return this.#flow.continueAsNew(() => jobFor(needsQuotes ? { ...task, payload: json() } : task, payload, {}));
  }

  /**
   * Declares that the handler returns on purpose before it has repeated the calls of its earlier runs.
   *
   * @example if (order.isDeleted) return execution.endEarly("deleted");
   */
  endEarly(): undefined;
  endEarly<T>(value: T): T;
  endEarly(value?: unknown): unknown {
    this.#flow.endsEarly = true;
    return value;
  }

  get #flow(): Flow {
    return this.#attempt.openFlow();
  }
}

function jobFor(task: Task<unknown>, payload: unknown, options: SendOptions): NewJob {
  checkType("task", task, "an object");
  return { ...optionsOf(task, payload, options), handler: task.handler };
}

/** The part of an attempt that the handler and the worker share. */
export interface AttemptState {
  readonly signal: AbortSignal;
  readonly cancelled: AbortSignal;
  readonly draining: AbortSignal;
  readonly progress?: ProgressReport;
  /** Whether the handler's outcome is decided. Error hooks run after that. */
  readonly hasEnded?: boolean;
  /** Unset until `openFlow` is called. */
  readonly flow?: Flow;
  /** Returns the same Flow at every call. */
  openFlow(): Flow;
  report(progress: ProgressReport): void;
  write(data: string | Uint8Array): void;
}

/** What an execution needs from the cluster. In a handler's test, it is kept in memory. */
export interface Backend extends Cluster, Pick<Client, "result"> {
  readonly client: Client;
}
