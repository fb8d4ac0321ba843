/** Tracks and runs a worker's executions, from their arrival until the cluster has confirmed their outcome. */

import type { Client } from "../client.js";
import { type AttemptState, Execution } from "../execution.js";
import { ExecutionStopped, failureOf, Snooze, type StopReason } from "../failures.js";
import {
  type CancelExecution,
  CancelReason,
  type LeaseBatch,
  type ProgressReport,
} from "../gen/raftsched/v1/worker_pb.js";
import { encodeResult } from "../values.js";
import { type AckBuffer, MAX_PER_MESSAGE } from "./ack-buffer.js";
import { nowMs } from "./clock.js";
import type { Stream } from "./stream.js";

const PROGRESS_INTERVAL_MS = 1_000;
/**
 * A cancel can arrive before its lease, on another stream. The worker remembers it for this long, after which the
 * LeaseBatch can no longer arrive.
 */
const DECLINED_FOR_MS = 300_000;
const UNKNOWN_HANDLER_DELAY_MS = 5_000;
const STOP_REASONS: Partial<Record<CancelReason, StopReason>> = {
  [CancelReason.RUN_TIMEOUT]: "RUN_TIMEOUT",
  [CancelReason.REPLACED]: "REPLACED",
};

export type Handler = (payload: Uint8Array, execution: Execution) => unknown;
export type Logger = Pick<Console, "info" | "warn">;

export interface Settings {
  queues: string[];
  concurrency: number;
  name: string;
  graceMs: number;
  logger: Logger;
  handlers: ReadonlyMap<string, Handler>;
}

class Lease implements AttemptState {
  readonly controller = new AbortController();
  readonly execution: Execution;
  readonly payload: Uint8Array;
  readonly deadlineMs: number;
  /** When the handler started, by the wall clock, or 0 if it has not started. */
  startedMs = 0;
  /** Whether the outcome is in the ack buffer, or the lease was abandoned. */
  ended = false;
  /** The stream on which the Started message was sent, if it has been sent. */
  startedOver?: Stream;
  progress?: ProgressReport;
  sentProgress?: ProgressReport;
  progressDueMs = 0;

  constructor(batch: LeaseBatch, index: number, client: Client) {
    this.execution = new Execution(batch, index, client, this);
    this.payload = batch.payloads[index] ?? new Uint8Array();
    this.deadlineMs = nowMs() + (Number(this.execution.job.runTimeoutMs) || Number.POSITIVE_INFINITY);
  }

  get key() {
    return { token: this.execution.token, executionId: this.execution.id };
  }
}

/**
 * The executions that were leased under one fencing token. Heartbeats list the token while `held`, the number of its
 * executions that the worker still tracks, is above zero.
 */
interface Batch {
  held: number;
  /**
   * The executions that the worker has returned to the cluster without running them. `releasedOver` is the stream on
   * which the Release message was sent, if it has been sent.
   */
  released: bigint[];
  releasedOver?: Stream;
}

export class Leases {
  /** The number of handlers that have not returned, including those whose lease has ended. */
  running = 0;
  /**
   * The leases whose handlers have not started. It is empty unless the session awaits a renewal, or more executions
   * have arrived than there are free slots.
   */
  #waiting: Lease[] = [];
  readonly #byId = new Map<bigint, Lease>();
  readonly #batches = new Map<bigint, Batch>();
  /** The leases that were cancelled before their handlers started, as "token/id", each with the time of the cancel. */
  readonly #declined = new Map<string, number>();

  constructor(
    private readonly settings: Settings,
    private readonly client: Client,
    private readonly ackBuffer: AckBuffer,
    private readonly onHandlerEnd: () => void,
  ) {}

  get freeSlots(): number {
    return this.settings.concurrency - this.running - this.#waiting.length;
  }

  get heldTokens(): bigint[] {
    return [...this.#batches.keys()];
  }

  onBatch(batch: LeaseBatch): void {
    for (const [index, id] of batch.executionIds.entries()) {
      const earlier = this.#byId.get(id);
      if (earlier) {
        if (earlier.execution.token >= batch.token) continue;
        this.#abandon(earlier, "LEASE_LOST");
        this.#forget(earlier);
      }
      if (this.#declined.size && this.#declined.has(`${batch.token}/${id}`)) {
        this.#release(batch.token, id);
        continue;
      }
      const lease = new Lease(batch, index, this.client);
      this.#batch(batch.token).held++;
      this.#byId.set(id, lease);
      this.#waiting.push(lease);
    }
  }

  /** Handles a node's CancelExecution message, and returns whether the execution's handler has started. */
  onCancel({ token, executionId, question, reason }: CancelExecution): boolean {
    const found = this.#byId.get(executionId);
    const lease = found?.execution.token === token ? found : undefined;
    const requested = reason === CancelReason.REQUESTED;
    if (!lease?.startedMs) {
      this.#declined.set(`${token}/${executionId}`, nowMs());
      if (lease && this.#abandon(lease, "CANCELLED") && requested && !question) this.#release(token, executionId);
      return false;
    }
    if (question) return true;
    if (requested) lease.controller.abort(new ExecutionStopped("CANCELLED"));
    else this.#abandon(lease, STOP_REASONS[reason] ?? "LEASE_LOST");
    return true;
  }

  startWaiting(): void {
    while (this.#waiting.length && this.running < this.settings.concurrency) {
      const lease = this.#waiting.shift() as Lease;
      if (!lease.ended) void this.#run(lease);
    }
  }

  releaseWaiting(): void {
    for (const lease of this.#waiting.splice(0)) {
      if (this.#abandon(lease, "SHUTDOWN")) this.#release(lease.execution.token, lease.execution.id);
    }
  }

  /** Abandons all open leases, and returns whether there were any. Outcomes in the ack buffer are still sent. */
  drop(reason: StopReason): boolean {
    this.#waiting = [];
    return [...this.#byId.values()].filter((lease) => this.#abandon(lease, reason)).length > 0;
  }

  /** Stops all handlers and forgets all leases, after the cluster has ended the session. */
  clear(): void {
    this.drop("LEASE_LOST");
    for (const map of [this.#byId, this.#batches, this.#declined]) map.clear();
  }

  /**
   * Sends the pending Release messages, and repeats those whose stream has ended. Forgets the batches that hold no more
   * executions.
   */
  sendReleases(streams: readonly Stream[]): void {
    const stream = streams.find(({ usable }) => usable);
    const leases = [];
    for (const [token, batch] of this.#batches) {
      if (batch.released.length && !streams.includes(batch.releasedOver as Stream)) {
        leases.push({ token, executionIds: [...batch.released] });
        batch.releasedOver = stream;
      }
      if (!batch.held) this.#batches.delete(token);
    }
    if (leases.length) stream?.send({ case: "release", value: { leases } });
  }

  /**
   * Enforces the run timeouts of running handlers, queues their progress reports, and sends Started for those that have
   * run for `startedAfterMs`.
   */
  check(streams: readonly Stream[], startedAfterMs: number): void {
    const now = nowMs();
    for (const [key, sinceMs] of this.#declined) if (now - sinceMs > DECLINED_FOR_MS) this.#declined.delete(key);
    const stream = streams.find(({ usable }) => usable);
    // Handlers that started within the same 10 ms are reported in one message, with one start time.
    const started = new Map<number, { token: bigint; executionIds: bigint[] }[]>();
    for (const lease of this.#byId.values()) {
      if (lease.startedMs && now >= lease.deadlineMs) this.#finish(lease, {});
      if (!lease.startedMs || lease.ended) continue;
      if (lease.progress !== lease.sentProgress && now >= lease.progressDueMs) {
        lease.sentProgress = lease.progress;
        lease.progressDueMs = now + PROGRESS_INTERVAL_MS;
        this.ackBuffer.add({ ...lease.key, progress: lease.progress });
      }
      if (!streams.includes(lease.startedOver as Stream) && Date.now() - lease.startedMs >= startedAfterMs) {
        lease.startedOver = stream;
        const startedMs = lease.startedMs - (lease.startedMs % 10);
        if (!started.has(startedMs)) started.set(startedMs, []);
        started.get(startedMs)?.push({ token: lease.execution.token, executionIds: [lease.execution.id] });
      }
    }
    for (const [startedMs, all] of started) {
      while (stream && all.length) {
        stream.send({
          case: "started",
          value: { leases: all.splice(0, MAX_PER_MESSAGE), startedMs: BigInt(startedMs) },
        });
      }
    }
  }

  async #run(lease: Lease): Promise<void> {
    const { execution, payload } = lease;
    lease.startedMs = Date.now();
    this.running++;
    const outcome = await this.#call(payload, execution).then(
      (result) => ({ result }),
      (thrown) => ({ thrown }),
    );
    this.running--;
    this.#finish(lease, outcome);
    this.onHandlerEnd();
  }

  async #call(payload: Uint8Array, execution: Execution): Promise<Uint8Array> {
    const handler = this.settings.handlers.get(execution.job.handler);
    if (!handler) throw new Snooze(UNKNOWN_HANDLER_DELAY_MS, `this worker has no handler "${execution.job.handler}"`);
    return encodeResult(await handler(payload, execution));
  }

  /** Adds an attempt's outcome to the ack buffer, unless the lease has already ended. */
  #finish(lease: Lease, { result, thrown }: { result?: Uint8Array; thrown?: unknown }): void {
    if (lease.ended) return;
    lease.ended = true;
    const timeout = nowMs() >= lease.deadlineMs ? new ExecutionStopped("RUN_TIMEOUT") : undefined;
    if (timeout) lease.controller.abort(timeout);
    const failure = timeout || !result ? failureOf(timeout ?? thrown) : undefined;
    if (failure && !failure.snooze) {
      const { attempt, jobId, job } = lease.execution;
      this.settings.logger.warn(
        `raftsched: attempt ${attempt} of job ${jobId} (${job.handler}) failed: ${failure.error}`,
      );
    }
    const times = { startedMs: BigInt(lease.startedMs), endedMs: BigInt(Date.now()) };
    const outcome = { ...times, result, failure, confirmed: () => this.#forget(lease) };
    this.ackBuffer.add({ ...lease.key, progress: lease.progress, outcome });
  }

  /** Ends a lease and stops its handler, without reporting an outcome. Returns false if the lease had already ended. */
  #abandon(lease: Lease, reason: StopReason): boolean {
    if (lease.ended) return false;
    lease.ended = true;
    this.#forget(lease);
    lease.controller.abort(new ExecutionStopped(reason));
    return true;
  }

  #forget(lease: Lease): void {
    if (this.#byId.get(lease.execution.id) !== lease) return;
    this.#byId.delete(lease.execution.id);
    this.#batch(lease.execution.token).held--;
  }

  #release(token: bigint, id: bigint): void {
    const batch = this.#batch(token);
    batch.released.push(id);
    batch.releasedOver = undefined;
  }

  #batch(token: bigint): Batch {
    const batch = this.#batches.get(token) ?? { held: 0, released: [] };
    this.#batches.set(token, batch);
    return batch;
  }
}
