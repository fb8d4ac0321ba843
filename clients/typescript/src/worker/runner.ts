/** Begins and ends handlers in the handler thread. session/shared.ts describes its protocol with the session thread. */

import { setImmediate as nextTurn } from "node:timers/promises";
import { pause } from "../channels.js";
import { RaftschedError } from "../errors.js";
import type { Backend } from "../execution.js";
import {
  ExecutionStopped,
  failureOf,
  PermanentError,
  Shutdown,
  type StopReason,
  Suspended,
  unwrapShutdown,
} from "../failures.js";
import type { JobKind } from "../gen/raftsched/v1/worker_pb.js";
import { Batch } from "../session/batch.js";
import { OutputBuffer } from "../session/output-buffer.js";
import { type BatchMessage, LeaseStates, type Liveness, State, TICK_MS, type ToSession } from "../session/shared.js";
import type { Encoded } from "../values.js";
import { type Arrival, Attempt } from "./attempt.js";
import type { Handlers } from "./handlers.js";
import { claimStart } from "./start-claim.js";

/** Handlers are begun for this long in one turn of the event loop, so that the application's timers and I/O run too. */
const TURN_MS = 10;
/** This many progress reports per tick are posted at once, since the handler may block next. Further ones are merged. */
const PROGRESS_PER_TICK = 100;
/** This many output buffers of ended attempts are kept for reuse. */
const MAX_SPARE_BUFFERS = 256;
/** The clock that the session thread has too, even after an application's tests have replaced this thread's `Date`. */
const wallMs = Date.now;

export class Runner {
  isDraining = false;
  readonly #arrivals: Arrival[] = [];
  /** The table of job kinds for each connection. */
  readonly #kinds: JobKind[][] = [];
  readonly #running = new Map<number, Attempt>();
  /** Whether `#beginWaiting` is in progress. */
  #beginning = false;
  readonly #unpostedProgress = new Set<Attempt>();
  #progressTick = 0;
  #progressCount = 0;
  readonly #spareBuffers: OutputBuffer[] = [];
  /** The attempts whose run timeout has been logged. */
  readonly #timedOut = new WeakSet<Attempt>();

  constructor(
    readonly handlers: Handlers,
    private readonly concurrency: number,
    readonly backend: Backend,
    private readonly liveness: Liveness,
    private readonly post: (message: ToSession) => void,
  ) {}

  onBatch({ connection, firstSerial, encoded, states: memory }: BatchMessage): void {
    this.#kinds[connection] ??= [];
    const batch = new Batch(encoded, this.#kinds[connection]);
    batch.addLimits(this.handlers.limits);
    if (batch.size) this.#arrivals.push({ batch, states: new LeaseStates(batch.size, memory), firstSerial, next: 0 });
    this.#resume();
  }

  onStop(serial: number, reason: StopReason): void {
    const attempt = this.#running.get(serial);
    attempt?.stop(reason);
    if (attempt && reason === "RUN_TIMEOUT" && !this.#timedOut.has(attempt)) {
      this.#timedOut.add(attempt);
      this.handlers.onFailure(new ExecutionStopped(reason), attempt.execution);
    }
  }

  onProgress(attempt: Attempt): void {
    const tick = Math.floor(performance.now() / TICK_MS);
    if (tick !== this.#progressTick) [this.#progressTick, this.#progressCount] = [tick, 0];
    this.#unpostedProgress.add(attempt);
    if (this.#progressCount++ < PROGRESS_PER_TICK) this.#postProgress();
  }

  onOutput(attempt: Attempt, text: string): void {
    const { serial, outputBuffer, execution } = attempt;
    const buffer = outputBuffer ?? this.#spareBuffers.pop() ?? new OutputBuffer();
    if (!outputBuffer) buffer.reset(serial);
    // The encoding replaces lone surrogates.
    buffer.append(Buffer.from(text));
    if (outputBuffer) return;
    attempt.outputBuffer = buffer;
    const keepsSuccess = !!this.handlers.byName.get(execution.job.handler)?.keepSuccessOutput;
    this.post({ kind: "output", serial, memory: buffer.memory, keepsSuccess });
  }

  tick(): void {
    this.liveness.swapLoopHasRun(true);
    this.#postProgress();
    this.#resume();
  }

  drain(): void {
    this.isDraining = true;
    this.post({ kind: "drain" });
    for (const attempt of this.#running.values()) attempt.drain();
  }

  /** Stops all handlers, after the session thread has ended. */
  close(): void {
    this.#arrivals.length = 0;
    for (const attempt of this.#running.values()) attempt.stop("LEASE_LOST");
  }

  #postProgress(): void {
    for (const { serial, progress } of this.#unpostedProgress) {
      if (progress) this.post({ kind: "progress", serial, progress });
    }
    this.#unpostedProgress.clear();
  }

  get #canBegin(): boolean {
    return this.#arrivals.length > 0 && this.#running.size < this.concurrency && !this.isDraining;
  }

  #resume(): void {
    if (!this.#beginning && this.#canBegin) void this.#beginWaiting();
  }

  async #beginWaiting(): Promise<void> {
    this.#beginning = true;
    for (let turnMs = 0; this.#canBegin; ) {
      const now = wallMs();
      if (Math.abs(now - turnMs) >= TURN_MS) {
        await nextTurn();
        turnMs = wallMs();
      } else if (now >= this.liveness.validUntilMs) break;
      // The `await` lets an async handler that has already returned store its outcome, before the next one may block.
      else if (this.#beginNext(now)) await undefined;
    }
    this.#beginning = false;
  }

  /** Begins the next lease unless it was withdrawn. Returns whether its handler has returned a promise. */
  #beginNext(now: number): boolean {
    const arrival = this.#arrivals[0] as Arrival;
    const index = arrival.next++;
    if (arrival.next === arrival.batch.size) this.#arrivals.shift();
    arrival.states.startedMs[index] = now;
    if (!arrival.states.change(index, State.WAITING, State.RUNNING)) return false;
    const attempt = new Attempt(arrival, index, this);
    this.#running.set(attempt.serial, attempt);
    const { atMostOnceGraceMs, handler } = attempt.execution.job;
    const payload = arrival.batch.payload(index);
    const limits = arrival.batch.limits[index];
    if (limits?.maxAttempts && attempt.execution.attempt > limits.maxAttempts) {
      // The cluster itself has failed the last attempt, for example.
      const text = `the handler was not called, because its task has max_attempts=${limits.maxAttempts}`;
      this.#onThrow(attempt, new PermanentError(text));
      return false;
    }
    // Without a claim, the snooze for an unknown handler uses up no attempt.
    if (!atMostOnceGraceMs || !this.handlers.byName.has(handler)) return this.#call(attempt, payload);
    void this.#claimAndCall(attempt, payload, !!limits?.atMostOnce);
    return false;
  }

  async #claimAndCall(attempt: Attempt, payload: Uint8Array, needsRecord: boolean): Promise<void> {
    const { execution, serial, signal, states, index } = attempt;
    try {
      // After the claim, the snooze for an unknown field would fail the attempt.
      this.handlers.decode(payload, execution);
      await claimStart(this.backend.client, execution, needsRecord);
      // The claim may have taken longer than the session was valid (rule W22).
      while (wallMs() >= this.liveness.validUntilMs && !signal.aborted) await pause(TICK_MS, signal);
      signal.throwIfAborted();
      if (!states.beginClaimed(index, wallMs())) throw new ExecutionStopped(states.stopReason(index) as StopReason);
    } catch (error) {
      if (!(error instanceof RaftschedError && error.reason === "LEASE_OVER")) return this.#onThrow(attempt, error);
      states.endedMs[index] = wallMs();
      states.change(index, State.RUNNING, State.RETURNED);
      this.post({ kind: "returned", serial, isLeaseOver: true });
      this.#running.delete(serial);
      return this.#resume();
    }
    this.#call(attempt, payload);
  }

  /** Returns whether the handler has returned a promise. */
  #call(attempt: Attempt, payload: Uint8Array): boolean {
    let value: unknown;
    try {
      value = this.handlers.call(payload, attempt.execution);
    } catch (thrown) {
      this.#onThrow(attempt, thrown);
      return false;
    }
    if (typeof (value as PromiseLike<unknown> | undefined)?.then === "function") {
      Promise.resolve(value).then(
        (resolved) => this.#onReturn(attempt, resolved),
        (thrown) => this.#onThrow(attempt, thrown),
      );
      return true;
    }
    this.#onReturn(attempt, value);
    return false;
  }

  #onReturn(attempt: Attempt, value: unknown): void {
    let result: Encoded;
    try {
      result = this.handlers.encodeResult(value, attempt.execution);
    } catch (error) {
      this.#onThrow(attempt, error);
      return;
    }
    if (attempt.flow || attempt.hasEntries) this.#endFlow(attempt, result);
    else this.#end(attempt, result, undefined);
  }

  #endFlow(attempt: Attempt, { data, encoding }: Encoded): void {
    // The application may reuse its buffer while the journal is checked.
    const result = { data: new Uint8Array(data), encoding };
    attempt
      .openFlow()
      .onReturn()
      .then(
        () => this.#end(attempt, result, undefined),
        (error) => this.#end(attempt, undefined, error),
      );
  }

  #onThrow(attempt: Attempt, thrown: unknown): void {
    if (attempt.flow) void attempt.flow.onThrow(thrown).then((error) => this.#end(attempt, undefined, error));
    else this.#end(attempt, undefined, thrown);
  }

  #end(attempt: Attempt, result: Encoded | undefined, thrown: unknown): void {
    const { states, index } = attempt;
    states.endedMs[index] = wallMs();
    attempt.endOutput();
    if (!result || attempt.progress || attempt.outputBuffer || !states.succeed(index, result))
      this.#reportOutcome(attempt, result, unwrapShutdown(thrown));
    else this.#wakeSession();
    this.#running.delete(attempt.serial);
    this.#resume();
  }

  #wakeSession(): void {
    if (!this.liveness.swapAwake(true)) this.post({ kind: "wake" });
  }

  #reportOutcome(attempt: Attempt, value: Encoded | undefined, thrown: unknown): void {
    const { serial, states, index, progress, outputBuffer } = attempt;
    const failure = value ? undefined : failureOf(thrown);
    // A handler that yields to the drain makes an orderly release too.
    if (this.isDraining && failure?.snooze && failure.retryAfterMs === 1 && !(thrown instanceof Suspended))
      failure.errorClass = new Shutdown().name;
    // Posting a view would clone its whole buffer.
    const result = value && {
      data: value.data.length ? new Uint8Array(value.data) : new Uint8Array(),
      encoding: value.encoding,
    };
    if (failure && !progress && !outputBuffer && states.fail(index, failure)) this.#wakeSession();
    else {
      states.change(index, State.RUNNING, State.RETURNED);
      this.post({ kind: "returned", serial, progress, result, failure, output: outputBuffer?.read(serial) });
      if (outputBuffer && this.#spareBuffers.length < MAX_SPARE_BUFFERS) this.#spareBuffers.push(outputBuffer);
    }
    const reason = states.stopReason(index);
    if (reason) this.onStop(serial, reason);
    else if (failure && !failure.snooze && !attempt.stopped)
      this.handlers.onFailure(thrown, attempt.execution, failure);
  }
}
