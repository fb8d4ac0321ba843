/**
 * What the two threads of a worker share. The *handler thread* is the one that called `Worker.run`. The *session
 * thread* has the connections, and never waits for the handler thread, which a handler may block at any time. So
 * whatever both may decide is decided in shared memory, and everything else is a message.
 */

import type { Config } from "../config.js";
import type { RaftschedError } from "../errors.js";
import type { FailureReport, StopReason } from "../failures.js";
import type { ProgressReport } from "../gen/raftsched/v1/worker_pb.js";
import type { Encoded } from "../values.js";
import type { OutputText } from "./output-buffer.js";
import type { LimitsByHandler } from "./task-limits.js";

/** The interval of the session thread's timer, and of the handler thread's. */
export const TICK_MS = 50;
export const HANDLER_TICK_MS = 200;
/** During shutdown, stopped handlers have this long to clean up, and the Goodbye message has this long to arrive. */
export const SHUTDOWN_STEP_TIMEOUT_MS = 2_000;

/** The worker's options that the session needs. All of them can be cloned. */
export interface Settings {
  config: Config;
  queues: string[];
  namespace: string;
  handlers: string[];
  limits: LimitsByHandler;
  concurrency: number;
  name: string;
  graceMs: number;
  stuckAfterMs: number;
}

export type Outcome = { result?: Encoded; failure?: FailureReport };

/** Messages identify a lease by its serial number. Those of a batch are consecutive, from `firstSerial`. */
export type ToHandlers =
  | BatchMessage
  | { kind: "stop"; serial: number; reason: StopReason }
  | { kind: "log"; level: "info" | "warn"; text: string }
  | { kind: "token"; token: string }
  | { kind: "unusable"; addresses: string[] }
  | { kind: "closed"; error?: Pick<RaftschedError, "code" | "reason" | "message" | "field" | "metadata"> };

export interface BatchMessage {
  kind: "batch";
  /** The index of the node's address. An address has one stream at a time, so the index identifies a table of kinds. */
  connection: number;
  firstSerial: number;
  encoded: Uint8Array;
  states: SharedArrayBuffer;
}

/** With `isLeaseOver`, the cluster has refused the start claim because the lease has ended, and nothing is reported. */
export type Returned = Outcome & { isLeaseOver?: true; output?: OutputText };

/** Announces the OutputBuffer of a handler that has written its first text. Its end comes as "returned". */
export interface OutputMessage {
  kind: "output";
  serial: number;
  memory: SharedArrayBuffer;
  keepsSuccess: boolean;
}

export type ToSession =
  | OutputMessage
  | { kind: "progress"; serial: number; progress: ProgressReport }
  | ({ kind: "returned"; serial: number; progress?: ProgressReport } & Returned)
  | { kind: "wake" }
  | { kind: "drain" };

/** The shared state of the worker as a whole. */
export class Liveness {
  readonly #validUntilMs: BigInt64Array;
  readonly #loopHasRun: Int32Array;
  readonly #awake: Int32Array;

  constructor(readonly memory = new SharedArrayBuffer(16)) {
    this.#validUntilMs = new BigInt64Array(memory, 0, 1);
    this.#loopHasRun = new Int32Array(memory, 8, 1);
    this.#awake = new Int32Array(memory, 12, 1);
  }

  /**
   * Handlers may begin until this time by the wall clock, which both threads share and which counts a suspension. The
   * session thread rewrites it at every tick, so a change of that clock is soon corrected.
   */
  get validUntilMs(): number {
    return Number(Atomics.load(this.#validUntilMs, 0));
  }

  set validUntilMs(ms: number) {
    Atomics.store(this.#validUntilMs, 0, BigInt(Math.floor(ms)));
  }

  /** Sets whether the handler thread's event loop has run since the last check, and returns the previous value. */
  swapLoopHasRun(value: boolean): boolean {
    return Atomics.exchange(this.#loopHasRun, 0, Number(value)) === 1;
  }

  /** Sets whether the session thread is about to collect results, and returns the previous value. */
  swapAwake(value: boolean): boolean {
    return Atomics.exchange(this.#awake, 0, Number(value)) === 1;
  }
}

/**
 * The states of a lease. From WAITING and from RUNNING, whichever thread is first decides:
 *
 * | From    | The handler thread          | The session thread |
 * |---------|-----------------------------|--------------------|
 * | WAITING | RUNNING                     | WITHDRAWN          |
 * | RUNNING | SUCCEEDED, FAILED, RETURNED | STOPPED            |
 *
 * SUCCEEDED and FAILED have their outcome in shared memory, because a message costs as much as several short
 * executions. Every other handler that has begun ends with a "returned" message. A lease is RUNNING while its
 * start is being claimed too, because it counts as begun.
 */
export enum State {
  WAITING,
  WITHDRAWN,
  RUNNING,
  SUCCEEDED,
  FAILED,
  RETURNED,
  STOPPED,
}

const STOP_REASONS: StopReason[] = ["RUN_TIMEOUT", "LEASE_LOST", "REPLACED", "SHUTDOWN"];
/** Each lease has this much room for its result's encoding, length and data. */
const RESULT_BYTES = 64;
/** A batch has this much room per lease for failures, which take about 1 KiB each and share the room. */
const FAILURE_BYTES = 64;

/** The shared state of a batch's leases, in columns. A value is written before the change of state that publishes it. */
export class LeaseStates {
  readonly startedMs: Float64Array;
  readonly endedMs: Float64Array;
  /** How long the start claim has taken before `startedMs`, at least 1. It is 0 without a claim, and during one. */
  readonly #claimMs: Uint32Array;
  readonly #states: Uint8Array;
  readonly #stopReasons: Uint8Array;
  /** 1 if the cluster has reset the execution's attempts during the run. */
  readonly #resets: Uint8Array;
  /** 1 if the run is a flow's, and a cleanup would follow its cancel. */
  readonly #cleanups: Uint8Array;
  readonly #results: Uint8Array;
  /** Failures as JSON, and for each FAILED lease the start and the end of its own. */
  readonly #failures: Buffer;
  readonly #failureBounds: Uint32Array;
  /** The used length of `#failures`, which only the handler thread knows. */
  #failuresEnd = 0;

  constructor(
    size: number,
    readonly memory = new SharedArrayBuffer(size * (32 + RESULT_BYTES + FAILURE_BYTES)),
  ) {
    this.startedMs = new Float64Array(memory, 0, size);
    this.endedMs = new Float64Array(memory, 8 * size, size);
    this.#failureBounds = new Uint32Array(memory, 16 * size, 2 * size);
    this.#claimMs = new Uint32Array(memory, 24 * size, size);
    this.#states = new Uint8Array(memory, 28 * size, size);
    this.#stopReasons = new Uint8Array(memory, 29 * size, size);
    this.#resets = new Uint8Array(memory, 30 * size, size);
    this.#cleanups = new Uint8Array(memory, 31 * size, size);
    this.#results = new Uint8Array(memory, 32 * size, RESULT_BYTES * size);
    this.#failures = Buffer.from(memory, (32 + RESULT_BYTES) * size);
  }

  get(index: number): State {
    return Atomics.load(this.#states, index);
  }

  noteCleanup(index: number): void {
    Atomics.store(this.#cleanups, index, 1);
  }

  hasCleanup(index: number): boolean {
    return !!Atomics.load(this.#cleanups, index);
  }

  /** Changes the state if it is `from`, and returns whether it was. */
  change(index: number, from: State, to: State): boolean {
    return Atomics.compareExchange(this.#states, index, from, to) === from;
  }

  /**
   * Records that the handler is called now, after its start claim. Returns false if the lease was stopped. It writes
   * before it reads the state, so `isClaiming` after a successful `stop` proves that the handler is never called.
   */
  beginClaimed(index: number, nowMs: number): boolean {
    Atomics.store(this.#claimMs, index, Math.max(1, nowMs - (this.startedMs[index] as number)));
    this.startedMs[index] = nowMs;
    return this.get(index) === State.RUNNING;
  }

  /** Only for a lease that starts at most once, and has begun. */
  isClaiming(index: number): boolean {
    return !Atomics.load(this.#claimMs, index);
  }

  resetAttempts(index: number): void {
    Atomics.store(this.#resets, index, 1);
  }

  hasResetAttempts(index: number): boolean {
    return Atomics.load(this.#resets, index) === 1;
  }

  /** Returns when the lease took its slot, which was before any start claim. */
  slotTakenMs(index: number): number {
    return (this.startedMs[index] as number) - (this.#claimMs[index] as number);
  }

  /** Returns false unless the lease was RUNNING. A cancel does not change the state, since its outcome is reported. */
  stop(index: number, reason: Exclude<StopReason, "CANCELLED">): boolean {
    if (this.get(index) !== State.RUNNING) return false;
    this.#stopReasons[index] = STOP_REASONS.indexOf(reason);
    return this.change(index, State.RUNNING, State.STOPPED);
  }

  stopReason(index: number): StopReason | undefined {
    return this.get(index) === State.STOPPED ? STOP_REASONS[this.#stopReasons[index] as number] : undefined;
  }

  /** Returns false if the result is too large for shared memory, or the lease was stopped. */
  succeed(index: number, { data, encoding }: Encoded): boolean {
    if (data.length > RESULT_BYTES - 2) return false;
    if (encoding) {
      const at = index * RESULT_BYTES;
      this.#results[at] = encoding;
      this.#results[at + 1] = data.length;
      this.#results.set(data, at + 2);
    }
    return this.change(index, State.RUNNING, State.SUCCEEDED);
  }

  /** Returns false if shared memory has no room left for the failure, or the lease was stopped. */
  fail(index: number, failure: FailureReport): boolean {
    const text = JSON.stringify(failure);
    const start = this.#failuresEnd;
    if (start + Buffer.byteLength(text) > this.#failures.length) return false;
    this.#failuresEnd += this.#failures.write(text, start);
    this.#failureBounds[2 * index] = start;
    this.#failureBounds[2 * index + 1] = this.#failuresEnd;
    return this.change(index, State.RUNNING, State.FAILED);
  }

  failure(index: number): FailureReport {
    const bounds = this.#failureBounds;
    return JSON.parse(this.#failures.toString("utf8", bounds[2 * index], bounds[2 * index + 1]));
  }

  resultEncoding(index: number): Encoded["encoding"] {
    return this.#results[index * RESULT_BYTES] as number;
  }

  resultSize(index: number): number {
    return this.#results[index * RESULT_BYTES + 1] as number;
  }

  resultData(index: number): Uint8Array {
    const start = index * RESULT_BYTES + 2;
    return this.#results.subarray(start, start + this.resultSize(index));
  }
}
