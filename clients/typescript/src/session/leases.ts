/** Tracks a worker's leases in the session thread, from their arrival until the cluster has confirmed their outcome. */

import { ExecutionStopped, failureOf, Shutdown, type StopReason } from "../failures.js";
import { type CancelExecution, CancelReason, type ProgressReport } from "../gen/raftsched/v1/worker_pb.js";
import { AckBuffer, MAX_PER_MESSAGE } from "./ack-buffer.js";
import { type Batch, type IdKey, keyOf } from "./batch.js";
import { nowMs } from "./clock.js";
import type { Credit } from "./credit.js";
import { LeaseStates, type Outcome, State, type ToHandlers } from "./shared.js";
import type { Stream } from "./stream.js";

const PROGRESS_INTERVAL_MS = 1_000;
/**
 * A cancel can arrive before its lease, on another stream. The worker remembers it for this long, after which the
 * LeaseBatch can no longer arrive.
 */
const DECLINED_FOR_MS = 300_000;
/** Waiting leases are released for other workers if all slots are held and no handler ends for this long (rule W7). */
const STALL_MS = 100;
/**
 * A lease may wait for this share of its run timeout, within the two bounds (rule W36). The lower bound gives it the
 * time to reach a free slot, however short its run timeout is.
 */
const RUN_TIMEOUT_SHARE = 0.1;
const MIN_WAIT_MS = 50;
const MAX_WAIT_MS = 1_000;

type Stop = Exclude<StopReason, "CANCELLED">;
const STOP_REASONS: Partial<Record<CancelReason, Stop>> = {
  [CancelReason.RUN_TIMEOUT]: "RUN_TIMEOUT",
  [CancelReason.REPLACED]: "REPLACED",
};

/** The outcome is set when the lease ends. If it has neither a result nor a failure, its result is in shared memory. */
export interface Lease extends Outcome {
  readonly serial: number;
  readonly key: IdKey;
  readonly batch: HeldBatch;
  readonly index: number;
  /** Whether the outcome is in the ack buffer, or the lease was abandoned. Its handler may still be running. */
  ended: boolean;
  /** When the handler was stopped, by `nowMs`, or 0. A lease that is stopped and not ended is cleaning up at shutdown. */
  stoppedMs: number;
  /** The stream on which the Started message was sent, if it has been sent. */
  startedOver?: Stream;
  progress?: ProgressReport;
  sentProgress?: ProgressReport;
  progressDueMs?: number;
}

/** The executions of one LeaseBatch. */
interface HeldBatch {
  readonly token: bigint;
  readonly states: LeaseStates;
  readonly receivedMs: number;
  readonly received: Batch;
  /** The number of its leases in `#byId`. Heartbeats list the token while this is above zero. */
  held: number;
  /**
   * The executions that the worker has returned to the cluster without running them. `releasedOver` is the stream on
   * which the Release message was sent, if it has been sent.
   */
  readonly released: bigint[];
  releasedOver?: Stream;
}

export class Leases {
  readonly ackBuffer = new AckBuffer((lease) => this.#forget(lease));
  /** The leases whose handlers hold a slot, by serial number, including leases that have ended. */
  readonly running = new Map<number, Lease>();
  /** From `#next` on: the leases that were WAITING when last seen, in the order in which their handlers begin. */
  #waiting: Lease[] = [];
  #next = 0;
  #nextSerial = 0;
  /** When a lease last left `#waiting`. */
  #advancedMs = 0;
  readonly #byId = new Map<IdKey, Lease>();
  readonly #batches = new Set<HeldBatch>();
  /** The leases that were cancelled before their handlers started, as "token/id", each with the time of the cancel. */
  readonly #declined = new Map<string, number>();
  /** Whether `drop` has stopped a handler in this session, whose execution therefore gets no outcome. */
  #hasAbandoned = false;

  constructor(
    private readonly concurrency: number,
    private readonly credit: Credit,
    private readonly post: (message: ToHandlers) => void,
  ) {}

  get freeSlots(): number {
    return this.concurrency - this.running.size - (this.#waiting.length - this.#next);
  }

  get heldTokens(): bigint[] {
    return [...new Set([...this.#batches].map(({ token }) => token))];
  }

  /** Whether a running handler still has its lease. */
  get awaitsOutcomes(): boolean {
    return [...this.running.values()].some(({ ended }) => !ended);
  }

  /** The value of `Goodbye.all_reported`; see worker.proto. */
  get allReported(): boolean {
    return !this.#hasAbandoned && !this.#byId.size;
  }

  /** Whether any lease has waited for too long. Call `collect` first. */
  get isStalled(): boolean {
    const now = nowMs();
    const isFull = this.running.size >= this.concurrency && now - this.#advancedMs >= STALL_MS;
    for (const { batch, index } of this.#waiting) {
      const waitedMs = now - batch.receivedMs;
      // The leases behind this one have arrived no earlier.
      if (waitedMs < MIN_WAIT_MS) break;
      if (waitedMs >= (isFull ? STALL_MS : MAX_WAIT_MS)) return true;
      if (waitedMs < batch.received.shortestRunTimeoutMs * RUN_TIMEOUT_SHARE) continue;
      const { runTimeoutMs } = batch.received.kind(index);
      if (runTimeoutMs && waitedMs >= Number(runTimeoutMs) * RUN_TIMEOUT_SHARE) return true;
    }
    return false;
  }

  onBatch(received: Batch): void {
    const { token } = received.header;
    const states = new LeaseStates(received.size);
    const batch: HeldBatch = { token, states, receivedMs: nowMs(), received, held: 0, released: [] };
    const firstSerial = this.#nextSerial;
    this.#batches.add(batch);
    for (let index = 0; index < received.size; index++) {
      this.#add({
        serial: this.#nextSerial++,
        key: received.executionKey(index),
        batch,
        index,
        ended: false,
        stoppedMs: 0,
        result: undefined,
        failure: undefined,
      });
    }
    this.post({ kind: "batch", firstSerial, encoded: received.encoded, states: states.memory });
  }

  /** Handles a node's CancelExecution message, and returns whether the execution's handler has started. */
  onCancel({ token, executionId, question, reason }: CancelExecution): boolean {
    const found = this.#byId.get(keyOf(executionId));
    const lease = found?.batch.token === token ? found : undefined;
    const requested = reason === CancelReason.REQUESTED;
    if (!lease || this.#withdraw(lease)) {
      this.#declined.set(`${token}/${executionId}`, nowMs());
      if (lease && requested && !question) this.#release(lease);
      return false;
    }
    if (question) return true;
    if (requested) this.post({ kind: "stop", serial: lease.serial, reason: "CANCELLED" });
    else this.#abandon(lease, STOP_REASONS[reason] ?? "LEASE_LOST");
    return true;
  }

  onProgress(serial: number, progress: ProgressReport): void {
    this.#advance();
    const lease = this.running.get(serial);
    if (lease) lease.progress = progress;
  }

  onReturned(serial: number, outcome: Outcome): void {
    this.#advance();
    const lease = this.running.get(serial) as Lease;
    const isReleased = lease.stoppedMs && !outcome.failure?.snooze;
    this.running.delete(serial);
    this.#onHandlerEnd(lease, isReleased ? { failure: failureOf(new Shutdown()) } : outcome);
  }

  /** Catches up with what the handler thread has written to shared memory. */
  collect(): void {
    for (const lease of this.running.values()) if (this.#collectOutcome(lease)) this.running.delete(lease.serial);
    this.#advance();
    if (this.#next) this.#waiting = this.#waiting.slice(this.#next);
    this.#next = 0;
  }

  releaseWaiting(): void {
    for (const lease of this.#waiting) if (this.#withdraw(lease)) this.#release(lease);
    this.collect();
  }

  /** Stops the handlers at the end of the grace period. Each keeps its lease until it returns, or `releaseStopped`. */
  stopForShutdown(): void {
    for (const lease of this.running.values()) this.#stop(lease, "SHUTDOWN");
  }

  releaseStopped(): void {
    const failure = failureOf(new Shutdown());
    for (const lease of this.running.values()) this.#finish(lease, { failure });
  }

  /** Abandons all open leases, and returns whether any had begun. Outcomes in the ack buffer are still sent. */
  drop(): boolean {
    this.releaseWaiting();
    const hadBegun = this.awaitsOutcomes;
    this.#hasAbandoned ||= hadBegun;
    for (const lease of this.running.values()) this.#abandon(lease, "LEASE_LOST");
    return hadBegun;
  }

  /** Stops all handlers and forgets all leases, after the session's end. Returns the number of dropped outcomes. */
  clear(): number {
    this.drop();
    this.#hasAbandoned = false;
    const unconfirmed = this.#byId.size;
    for (const collection of [this.#byId, this.#batches, this.#declined, this.ackBuffer]) collection.clear();
    return unconfirmed;
  }

  /**
   * Sends the pending Release messages, and repeats those whose stream has ended. Forgets the batches that hold no more
   * executions.
   */
  sendReleases(streams: readonly Stream[]): void {
    const stream = streams.find(({ usable }) => usable);
    for (const batch of this.#batches) {
      const { token, released } = batch;
      if (released.length && !streams.includes(batch.releasedOver as Stream)) {
        if (!stream) continue;
        for (let start = 0; start < released.length; start += MAX_PER_MESSAGE) {
          const executionIds = released.slice(start, start + MAX_PER_MESSAGE);
          stream.send({ case: "release", value: { leases: [{ token, executionIds }] } });
        }
        batch.releasedOver = stream;
      }
      if (!batch.held) this.#batches.delete(batch);
    }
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
    for (const lease of this.running.values()) {
      const { batch, progress } = lease;
      const kind = batch.received.kind(lease.index);
      if (kind.runTimeoutMs && now - batch.receivedMs >= kind.runTimeoutMs && this.#stop(lease, "RUN_TIMEOUT")) {
        this.#finish(lease, { failure: failureOf(new ExecutionStopped("RUN_TIMEOUT")) });
      }
      if (lease.ended) continue;
      if (progress !== lease.sentProgress && now >= (lease.progressDueMs ?? 0)) {
        lease.sentProgress = progress;
        lease.progressDueMs = now + PROGRESS_INTERVAL_MS;
        this.ackBuffer.add({ ...lease, isInterim: true });
      }
      const exactMs = batch.states.startedMs[lease.index] as number;
      if (!streams.includes(lease.startedOver as Stream) && Date.now() - exactMs >= startedAfterMs) {
        lease.startedOver = stream;
        const startedMs = exactMs - (exactMs % 10);
        if (!started.has(startedMs)) started.set(startedMs, []);
        started.get(startedMs)?.push({ token: batch.token, executionIds: [BigInt(lease.key)] });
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

  #add(lease: Lease): void {
    const { batch, key } = lease;
    const earlier = this.#byId.get(key);
    if (earlier && earlier.batch.token >= batch.token) {
      this.#withdraw(lease);
      return;
    }
    if (earlier) {
      this.#abandon(earlier, "LEASE_LOST");
      this.#forget(earlier);
    }
    if (this.#declined.size && this.#declined.has(`${batch.token}/${key}`)) {
      this.#withdraw(lease);
      this.#release(lease);
      return;
    }
    batch.held++;
    this.#byId.set(key, lease);
    this.#waiting.push(lease);
  }

  /** Moves past the leases that are no longer WAITING. */
  #advance(): void {
    const first = this.#next;
    for (; this.#next < this.#waiting.length; this.#next++) {
      const lease = this.#waiting[this.#next] as Lease;
      const state = lease.batch.states.get(lease.index);
      if (state === State.WAITING) break;
      if (state !== State.WITHDRAWN && !this.#collectOutcome(lease)) this.running.set(lease.serial, lease);
    }
    if (this.#next > first) this.#advancedMs = nowMs();
  }

  #collectOutcome(lease: Lease): boolean {
    const { states } = lease.batch;
    const state = states.get(lease.index);
    if (state !== State.SUCCEEDED && state !== State.FAILED) return false;
    this.#onHandlerEnd(lease, state === State.FAILED ? { failure: states.failure(lease.index) } : undefined);
    return true;
  }

  #onHandlerEnd(lease: Lease, outcome?: Outcome): void {
    const endedMs = lease.batch.states.endedMs[lease.index] as number;
    this.credit.onHandlerEnd(endedMs - (lease.batch.states.startedMs[lease.index] as number));
    this.#finish(lease, outcome);
  }

  /** Adds an attempt's outcome to the ack buffer, unless the lease has already ended. */
  #finish(lease: Lease, outcome?: Outcome): void {
    if (lease.ended) return;
    lease.ended = true;
    lease.result = outcome?.result;
    lease.failure = outcome?.failure;
    this.ackBuffer.add(lease);
  }

  /** Ends a lease whose handler has not begun, and returns whether that was so. */
  #withdraw(lease: Lease): boolean {
    if (!lease.batch.states.change(lease.index, State.WAITING, State.WITHDRAWN)) return false;
    lease.ended = true;
    this.#forget(lease);
    return true;
  }

  /** Stops a handler. Returns false if it has returned, or was stopped before. */
  #stop(lease: Lease, reason: Stop): boolean {
    if (!lease.batch.states.stop(lease.index, reason)) return false;
    lease.stoppedMs = nowMs();
    this.post({ kind: "stop", serial: lease.serial, reason });
    return true;
  }

  /** Ends a lease and stops its handler, without reporting an outcome. */
  #abandon(lease: Lease, reason: Stop): void {
    if (lease.ended || this.#withdraw(lease)) return;
    lease.ended = true;
    this.#forget(lease);
    this.#stop(lease, reason);
  }

  #forget(lease: Lease): void {
    if (this.#byId.get(lease.key) !== lease) return;
    this.#byId.delete(lease.key);
    lease.batch.held--;
  }

  #release({ batch, key }: Lease): void {
    batch.released.push(BigInt(key));
    batch.releasedOver = undefined;
  }
}
